//! Accidents on the host of a running node.

mod data_dir;
mod pipes;
