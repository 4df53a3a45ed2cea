//! The procedures of docs/operations, with the pages' own commands, on the recommended configuration.
//!
//! Each one ends with [`site::Site::assert_recovered`]. [`coverage`] lists the sections and their tests.

mod archive;
mod data;
mod hosts;
mod log_tail;
mod node;
mod section;
mod site;
mod status;
mod writer;

mod coverage;

mod aborted_promotion;
mod archive_repair;
mod backup;
mod disk;
mod elections;
mod etcd;
mod history;
mod lost_quorum;
mod memory;
mod replace;
mod restarts;
mod restore;
mod retention;
mod rollback;
mod rotation;
mod shared_storage;
mod troubleshooting;

pub(super) use section::Section;
