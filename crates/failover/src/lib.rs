//! Every failover decision, as pure functions: no I/O, no clocks and no randomness.
//!
//! Nodes, the client and the election loop collect [`NodeView`]s, ask this crate, and execute the result.
//! `docs/internals/failover.md` describes the protocol and numbers its rules.
//!
//! | Module | Decides | Rules |
//! | --- | --- | --- |
//! | [`startup`] | Bootstrap or join; whether the last primary (RW) may resume. | F1 to F3 |
//! | [`authority`] | Whether an RW may read, append, acknowledge or renew a lease. | E3, F25 |
//! | [`quorum`] | Whose promises a promotion needs, and how many more members can fail. | F3, F4 |
//! | [`promise`] | Whether a read replica (RO) promises, follows or accepts a promotion. | F5 |
//! | [`follower`] | What an RO keeps at an attach, when it adopts a history, and what it reports in a promise. | E2, F12 |
//! | [`promotion`] | The steps of one attempt, and its candidate. | F4 to F7 |
//! | [`serving`] | Whether an RW steps down, or an RO discards its log. | F8, F9 |
//! | [`membership`] | Which ROs may attach and count toward commits; how one is removed. | F3, F10, F28 |
//! | [`election`] | When a node starts a promotion by itself, or gives up its role. | F13 to F16, F25 to F27 |
//! | [`commit_mode`] | The default commit mode of a new epoch, and when it changes. | F21, F28 |
//! | [`floor`] | When a `local` RW records in etcd that a member is outdated. | F22 |
//! | `absence` | Which detached members an RW records as absent. | F17 |
//! | `leaving` | What a member does that has restarted with `voter` off. | F20 |
//! | `addresses` | Which stored addresses a moved or copied node may use. | F24 |
//! | `drill` | Whether such a node may use an etcd that its original has used. | F24 |
//! | [`leader_lease`] | Whether the RW may serve without that key. | E3 |

mod absence;
mod addresses;
pub mod authority;
pub mod commit_mode;
mod drill;
pub mod election;
pub mod floor;
pub mod leader_lease;
pub mod follower;
mod leaving;
pub mod membership;
pub mod promise;
pub mod promotion;
pub mod quorum;
pub mod serving;
pub mod startup;
mod view;

pub use absence::next_absentees;
pub use addresses::{StartingNode, addresses_to_ask, is_isolated, is_same_list};
pub use drill::{DrillDetector, EtcdAccess};
pub use election::abandoned::{AbandonedPromises, Remedy};
pub use election::comeback::Comeback;
pub use election::permit::{grant_permit, permitted_method, voters_may_elect, withdraw_permit};
pub use election::preemption::{Elections, finds_holder_serving};
pub use election::voters::{Incumbent, VoterView, positions_of, stall_timeout};
pub use leaving::{can_hand_over, can_promise, needs_successor};
pub use promotion::attempt::PromotionAttempt;
pub use view::{NodeRole, NodeView};
