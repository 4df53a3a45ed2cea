//! Runs local clusters, puts load on them, injects faults and checks the results. Shared by the CLI (`demo`,
//! `chaos`, `bench`, `doctor`), the tests, the simulation and the benchmarks.
//!
//! | module | job |
//! | --- | --- |
//! | `cluster` | launches, pauses, kills and restarts node processes |
//! | `proxy`, `small_disk` | network faults, and a disk that fills up |
//! | `etcd` | a private etcd process |
//! | `delay` | a proxy that adds network latency |
//! | `promotion` | promotes an RO and waits for the new epoch |
//! | `accidents`, `files` | rolled-back, cloned and wiped disks; concurrent and interrupted promotions |
//! | `faults` | the fault engine of chaos and the simulation: disruptions, file damage, liveness and recovery |
//! | `health` | decides whether a cluster has recovered |
//! | `offload` | checks that a node's shared storage has recovered, and is read |
//! | `load` | clients whose operations are recorded in a history; `load::atomic` has those that use atomic commits |
//! | `application` | test applications that hold an embedded replica |
//! | `history`, `snapshot` | the linearizability checker, and a node's complete state |
//! | `bench` | the load generator that measures throughput and latency |

pub mod bench;
pub mod delay;
pub mod files;
#[cfg(feature = "cluster")]
pub mod accidents;
#[cfg(feature = "cluster")]
pub mod health;
#[cfg(feature = "cluster")]
pub mod offload;
#[cfg(feature = "cluster")]
pub mod old_log;
#[cfg(feature = "cluster")]
pub mod cluster;
#[cfg(feature = "cluster")]
pub mod proxy;
#[cfg(feature = "cluster")]
pub mod etcd;
#[cfg(feature = "cluster")]
pub mod small_disk;
#[cfg(feature = "cluster")]
pub mod promotion;
#[cfg(feature = "cluster")]
pub mod load;
#[cfg(feature = "cluster")]
pub mod application;
#[cfg(feature = "cluster")]
pub mod history;
#[cfg(feature = "cluster")]
pub mod snapshot;
#[cfg(feature = "cluster")]
mod ports;
#[cfg(feature = "cluster")]
mod wait;
#[cfg(feature = "cluster")]
mod faults;

#[cfg(feature = "cluster")]
pub use accidents::promotions::{make_rw, promote};
#[cfg(feature = "cluster")]
pub use cluster::persistent::{ClusterEvent, PersistentCluster};
#[cfg(feature = "cluster")]
pub use faults::FaultTestbed;
#[cfg(feature = "cluster")]
pub use faults::availability::{Ability, Conditions, LogEvidence};
#[cfg(feature = "cluster")]
pub use faults::contents::{audited_contents, contents};
#[cfg(feature = "cluster")]
pub use faults::damage::{BLOCK_BYTES, FileDamage, files_with_extension};
#[cfg(feature = "cluster")]
pub use faults::disruption::{Disruption, Link};
#[cfg(feature = "cluster")]
pub use faults::liveness::{Explanation, LivenessCheck};
#[cfg(feature = "cluster")]
pub use faults::recovery::{heal, heal_until_stable};
#[cfg(feature = "cluster")]
pub use faults::transport::{HiddenSocket, TransportSwitches};
