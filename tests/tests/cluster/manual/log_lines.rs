//! The log lines that the troubleshooting page quotes exist in the source.

use super::commands::inline_code;
use super::{files, read, root};

#[test]
fn quoted_log_lines_exist() {
    let directories = ["rw-node", "ro-node", "wal", "rdma", "client", "crates"];
    let paths = directories.iter().flat_map(|directory| files(&root().join(directory)));
    let source = String::from_iter(paths.filter(|path| path.extension() == Some("rs".as_ref())).map(read));
    let page = read("docs/operations/troubleshooting.md");
    let (_, tables) = page.split_once("## Log lines").unwrap();
    let first_cells = tables.lines().filter_map(|row| row.split('|').nth(1));
    let mut lines = Vec::from_iter(first_cells.flat_map(inline_code));
    assert!(lines.contains(&"quorum lease expired".to_owned()), "{lines:?}");
    lines.retain(|line| !source.contains(&format!("\"{line}")));
    assert_eq!(lines, [""; 0]);
}
