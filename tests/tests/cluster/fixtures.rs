//! Workloads and checks of one feature that the tests of other features also use. General helpers are in the test kit,
//! `headwater_tests::kit`.

pub(crate) mod archive;
pub(crate) mod disk;
pub(crate) mod embedded;
pub(crate) mod erase;
pub(crate) mod failover;
pub(crate) mod feed;
pub(crate) mod history;
pub(crate) mod memory;
pub(crate) mod polling;
pub(crate) mod read_leases;
pub(crate) mod security;
pub(crate) mod views;
