//! Commands and file operations that the archive tests share.

use headwater_tests::kit::{NodeExt, archived_objects, cli, start_lsn};

use super::*;

/// Restores `source` for the node `to`, and checks the exit code.
pub(super) async fn restore_for(to: &Node, source: &Path, flags: &[&str], code: i32) -> Value {
    let dir = to.data_dir();
    let (exit, output) =
        restore(&[&[source.to_str().unwrap(), "--to", dir.to_str().unwrap()], flags].concat()).await;
    assert_eq!(exit, code, "{flags:?}: {output}");
    output
}

#[track_caller]
pub(super) fn assert_mentions(output: &Value, text: &str) {
    assert!(output.to_string().contains(text), "{output}");
}

pub(super) async fn verify(archive: &Path) -> (i32, Value) {
    cli(&["archive", "verify", archive.to_str().unwrap()]).json().await
}

pub(super) async fn prune(archive: &Path, flags: &[&str]) -> (i32, Value) {
    cli(&[&["archive", "prune", archive.to_str().unwrap()], flags].concat()).json().await
}

pub(super) fn end_of(log_object: &Path) -> u64 {
    start_lsn(log_object) + log_object.metadata().unwrap().len()
}

pub(super) fn set_uploaded(object: &Path, unix_ms: u64) {
    fs::File::open(object).unwrap().set_modified(UNIX_EPOCH + Duration::from_millis(unix_ms)).unwrap();
}

/// Writes until the archive has `count` checkpoints, with several log objects before and after each.
pub(super) async fn write_checkpoints(writer: &mut Writer, rw: &Node, archive: &Path, count: usize) {
    let began = Instant::now();
    let mut objects_after = 0;
    while objects_after < 3 {
        assert!(began.elapsed() < PATIENCE * count as u32, "no checkpoint is archived");
        objects_after += usize::from(archived_objects(archive, ".checkpoint").len() >= count);
        writer.write(25).await;
        rw.until_archived(writer.end).await;
    }
}
