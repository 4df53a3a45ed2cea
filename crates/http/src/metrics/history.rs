//! Metrics of the node's history files.

use headwater_protocol::status::HistoryStatus;

use super::Text;

impl Text {
    pub(super) fn history(&mut self, history: &HistoryStatus) {
        for (name, help, value) in [
            ("headwater_history_files", "History files.", history.files),
            ("headwater_history_disk_bytes", "Size of the history files.", history.disk_bytes),
            ("headwater_history_corrupt_files", "Corrupt or missing history files.", history.corrupt_files),
            ("headwater_history_entries", "Visible entries that are evicted from memory.", history.entries),
            ("headwater_history_data_bytes", "Data size of the evicted entries.", history.data_bytes),
            (
                "headwater_history_offloaded_files",
                "History files that are read from the archive.",
                history.offloaded_files,
            ),
            ("headwater_history_offloaded_bytes", "Size of the offloaded files.", history.offloaded_bytes),
            ("headwater_history_idle_shards", "Shards whose heads are evicted.", history.idle_shards),
        ] {
            self.gauge(name, help, value as f64);
        }
        let help = "Entry data read from history files.";
        self.counter("headwater_history_read_bytes_total", help, history.read_bytes);
        let help = "Bytes written to history files.";
        self.counter("headwater_history_written_bytes_total", help, history.written_bytes);
        let help = "Bytes downloaded to read or verify offloaded files.";
        self.counter("headwater_history_fetched_bytes_total", help, history.fetched_bytes);
    }
}
