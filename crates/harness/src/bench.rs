//! The load generator for measurements, and the machine's baseline latencies.

pub mod load;
pub mod machine;
#[cfg(feature = "cluster")]
pub mod workers;

/// For a benchmark that starts the node itself. The listeners are unknown until then.
#[cfg(feature = "cluster")]
impl From<crate::cluster::Node> for crate::cluster::Member {
    fn from(node: crate::cluster::Node) -> Self {
        Self { node, listeners: Default::default() }
    }
}
