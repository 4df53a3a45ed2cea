//! Commands and file operations that the archive tests share.

use std::path::PathBuf;
use std::process::Command;

use headwater_tests::cluster::program;

use super::*;

/// Runs the CLI, and returns its exit code and JSON output.
pub(crate) async fn headwater(variables: &[(&str, String)], args: &[&str]) -> (i32, Value) {
    let mut command = Command::new(program("headwater"));
    command.envs(variables.iter().cloned()).arg("--json").args(args);
    let output = tokio::task::spawn_blocking(move || command.output().unwrap()).await.unwrap();
    (output.status.code().unwrap(), serde_json::from_slice(&output.stdout).unwrap_or_default())
}

/// Restores `source` for the node `to`, and checks the exit code.
pub(super) async fn restore_for(to: &Node, source: &Path, flags: &[&str], code: i32) -> Value {
    let dir = to.data_dir();
    let (exit, output) =
        restore(&[&[source.to_str().unwrap(), "--to", dir.to_str().unwrap()], flags].concat()).await;
    assert_eq!(exit, code, "{flags:?}: {output}");
    output
}

/// Runs a command on `node`, which must succeed.
pub(super) async fn run_on(node: &Node, args: &[&str]) -> Value {
    let (exit, output) = headwater(&[], &[&["--nodes", node.address()], args].concat()).await;
    assert_eq!(exit, 0, "{args:?}: {output}");
    output
}

#[track_caller]
pub(super) fn assert_mentions(output: &Value, text: &str) {
    assert!(output.to_string().contains(text), "{output}");
}

pub(super) async fn verify(archive: &Path) -> (i32, Value) {
    headwater(&[], &["archive", "verify", archive.to_str().unwrap()]).await
}

pub(super) async fn prune(archive: &Path, flags: &[&str]) -> (i32, Value) {
    headwater(&[], &[&["archive", "prune", archive.to_str().unwrap()], flags].concat()).await
}

pub(crate) fn rfc3339(unix_ms: u64) -> String {
    humantime::format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(unix_ms)).to_string()
}

/// The objects whose names end with `suffix`, by epoch and LSN.
pub(crate) fn objects(archive: &Path, suffix: &str) -> Vec<PathBuf> {
    let entries = |dir: &Path| fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    let mut paths = Vec::from_iter(entries(archive).flat_map(|dir| entries(&dir)));
    paths.retain(|path| path.to_str().unwrap().ends_with(suffix));
    paths.sort();
    paths
}

/// The LSN at which an object starts.
pub(super) fn start_of(object: &Path) -> u64 {
    object.file_name().unwrap().to_str().unwrap()[..20].parse().unwrap()
}

pub(super) fn end_of(log_object: &Path) -> u64 {
    start_of(log_object) + log_object.metadata().unwrap().len()
}

pub(crate) fn delete(objects: impl IntoIterator<Item = impl AsRef<Path>>) {
    objects.into_iter().for_each(|object| fs::remove_file(object).unwrap());
}

pub(super) fn set_uploaded(object: &Path, unix_ms: u64) {
    fs::File::open(object).unwrap().set_modified(UNIX_EPOCH + Duration::from_millis(unix_ms)).unwrap();
}

/// A second call undoes the first.
pub(crate) fn flip_bit(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(file, bytes).unwrap();
}

/// Writes until the archive has `count` checkpoints, with several log objects before and after each.
pub(super) async fn write_checkpoints(writer: &mut Writer, rw: &Node, archive: &Path, count: usize) {
    let (began, mut objects_after) = (Instant::now(), 0);
    while objects_after < 3 {
        assert!(began.elapsed() < PATIENCE * count as u32, "no checkpoint is archived");
        objects_after += usize::from(objects(archive, ".checkpoint").len() >= count);
        writer.write(25).await;
        archived(rw, writer.end).await;
    }
}
