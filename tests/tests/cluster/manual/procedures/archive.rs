//! Copies and checks the archive of a [`Site`].

use super::node::Node;
use super::site::Site;

impl Site {
    /// Copies the objects that are new or newer, as `aws s3 sync` does. That leaves out unfinished uploads.
    pub(super) async fn copy_archive(&mut self, from: &str, to: &str) {
        let objects = "find . -ignore_readdir_race -type f ! -name '*#*'";
        let copy = format!("cp --update --parents --preserve=timestamps -t {to}");
        self.run(&format!("mkdir -p {to} && (cd {from} && {objects} -exec {copy} {{}} +)")).await;
    }

    /// Checks that the archive is valid, and that a node restored from it has the cluster's data.
    pub(super) async fn assert_archive_restores(&mut self, archive: &str) {
        let data = self.data_so_far().await;
        self.until_archived().await;
        self.run(&format!("headwater archive verify {archive}")).await;
        let mut node = Node::cluster("check", 7620, &[("archive", "none"), ("etcd", "off")]).remove(0);
        node.set("peers", "10.0.0.1:7620");
        self.run(&format!("headwater restore {archive} --to {} --commit-mode local", node.data_dir())).await;
        self.nodes.push(node);
        let restored = self.nodes.len() - 1;
        self.start(&[restored]).await;
        self.until_ready(restored).await;
        self.assert_node_has(restored, &data).await;
        self.stop(restored).await;
        self.nodes.pop();
        self.run("rm -r check").await;
    }
}
