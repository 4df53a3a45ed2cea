//! The log lines that the troubleshooting page quotes exist in the source.

use std::fs;
use std::path::Path;

use super::commands::inline_code;
use super::{read, root};

fn source(path: &Path) -> String {
    if path.is_dir() {
        let children = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
        children.filter(|child| child.file_stem().unwrap() != "tests").map(|child| source(&child)).collect()
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        read(path)
    } else {
        String::new()
    }
}

#[test]
fn quoted_log_lines_exist() {
    let directories = ["rw-node", "ro-node", "wal", "rdma", "client", "crates"];
    let source = String::from_iter(directories.map(|directory| source(&root().join(directory))));
    let page = read("docs/troubleshooting.md");
    let (_, tables) = page.split_once("## Log lines").unwrap();
    let first_cells = tables.lines().filter_map(|row| row.split('|').nth(1));
    let mut lines = Vec::from_iter(first_cells.flat_map(inline_code));
    assert!(lines.contains(&"quorum lease expired".to_owned()), "{lines:?}");
    lines.retain(|line| !source.contains(&format!("\"{line}")));
    assert_eq!(lines, [""; 0]);
}
