//! What the nodes of a [`Site`] log from some moment on.

use super::site::Site;

pub(super) struct LogTail {
    /// The size of the log before the tail.
    offset: usize,
}

impl LogTail {
    pub(super) async fn start(site: &mut Site) -> LogTail {
        LogTail { offset: site.terminal.succeed("stat -c %s ~/.log").await.trim().parse().unwrap() }
    }

    pub(super) async fn until(&self, site: &mut Site, text: &str) {
        site.until_succeeds(&format!("grep -qF \"{text}\" <(tail -c +{} ~/.log)", self.offset + 1)).await;
    }
}
