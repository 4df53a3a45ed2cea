//! The read path: [`strong`] implements linearizable reads, and [`stages`] records read latency.

pub(crate) mod stages;
mod strong;
