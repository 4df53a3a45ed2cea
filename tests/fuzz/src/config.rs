//! A configuration file and flags.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::time::Instant;

use clap::Command;
use headwater_node::config::{Common, Settings, load_declared};

/// Zeros separate flags and, last, the file. A flag's first byte says which it is.
pub(crate) fn run(input: &[u8]) {
    let mut parts: Vec<&[u8]> = input.split(|byte| *byte == 0).collect();
    let file = parts.pop().unwrap_or_default();
    let folder = tempfile::tempdir().expect("a folder can be made");
    let path = folder.path().join("node.toml");
    std::fs::write(&path, file).expect("a file can be written");
    let declarations = Vec::from_iter(Common::DECLARATIONS);
    // Each once, and as text: what else a command line can be wrong in is clap's affair, and ends the process.
    let flags: BTreeMap<&str, String> = parts
        .iter()
        .filter_map(|part| part.split_first())
        .map(|(which, value)| {
            let setting = &declarations[usize::from(*which) % declarations.len()].setting;
            (setting.0, String::from_utf8_lossy(value).into_owned())
        })
        .collect();
    let flags = flags.iter().map(|(key, value)| format!("--{}={value}", key.replace('_', "-")).into());
    let args = [OsString::from("node"), "--config".into(), path.into()].into_iter().chain(flags);
    let defaults = Common::new("node", "127.0.0.1:0");
    let Ok((config, _)) = load_declared(Command::new("node"), args, [], &declarations, &defaults) else {
        return;
    };
    if config.validate().is_ok() {
        let _ = (config.data_dir(), config.archive());
        // As for every request whose client does not say how long it waits.
        let _ = Instant::now() + config.deadline;
    }
}
