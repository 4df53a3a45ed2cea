//! The load generator for measurements, and the machine's baseline latencies.

pub mod load;
pub mod machine;
#[cfg(feature = "cluster")]
pub mod workers;
