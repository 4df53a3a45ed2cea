//! The table of history files.

use headwater_protocol::status::NodeStatus;
use headwater_protocol::text::Name;

use crate::output::Output;
use crate::units;

/// One row per node or archive that has history files; `None` if none has.
pub(super) fn table(out: Output, nodes: &[&NodeStatus]) -> Option<String> {
    let local = nodes.iter().filter_map(|node| {
        let history = node.history.as_ref().filter(|history| history.files > 0 || history.entries > 0)?;
        Some([
            Name(&node.name).to_string(),
            units::count(history.files),
            units::bytes(history.disk_bytes),
            units::count(history.entries),
            units::bytes(history.data_bytes),
            units::bytes(history.read_bytes),
            units::bytes(history.written_bytes),
        ])
    });
    let offloaded = nodes.iter().filter_map(|node| {
        let history = node.history.as_ref().filter(|history| history.offloaded_files > 0)?;
        let (name, files) =
            (format!("{} (offloaded)", Name(&node.name)), units::count(history.offloaded_files));
        let [bytes, read] = [history.offloaded_bytes, history.fetched_bytes].map(units::bytes);
        Some([&name, &files, &bytes, "-", "-", &read, "-"].map(String::from))
    });
    let archived = nodes.iter().filter_map(|node| {
        let archive = node.archive.as_ref().filter(|archive| archive.history_files > 0)?;
        let (files, bytes) = (units::count(archive.history_files), units::bytes(archive.history_bytes));
        Some(["(archive)", &files, &bytes, "-", "-", "-", "-"].map(String::from))
    });
    let mut rows = local.chain(offloaded).chain(archived).peekable();
    rows.peek()?;
    let header = ["node", "history files", "size", "evicted entries", "evicted data", "read", "written"];
    let mut table = out.table(header, &header[1..]).optional(&["written", "read", "evicted entries"]);
    for row in rows {
        table.add_row(row);
    }
    Some(table.to_string())
}
