//! The checked scenarios. Each must hold with the rules intact, and each mutant must violate a property.

use std::fmt::Debug;
use std::hash::Hash;

use clap::{Parser, ValueEnum};
use headwater_model::check;
use headwater_model::epochs::{self, Epochs};
use headwater_model::failover::{self, Failover};
use headwater_model::leases::silence::Silence;
use headwater_model::leases::{self, Leases};
use headwater_model::read_leases::{self, ReadLeases};
use headwater_model::reads::{self, Reads};
use stateright::Model;

/// A configuration as the program takes it.
#[derive(Parser)]
struct Configured<M: clap::Args> {
    #[command(flatten)]
    model: M,
}

fn configured<M: clap::Args>(options: &str) -> M {
    Configured::parse_from([""].into_iter().chain(options.split_whitespace())).model
}

fn holds<M>(options: &str)
where
    M: clap::Args + Clone + Model + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync + 'static,
    M::Action: Clone + Debug + PartialEq + Send + Sync + 'static,
{
    let outcome = check(configured::<M>(options), 1);
    println!("{options}: {} states, up to {} steps deep", outcome.states, outcome.depth);
    assert!(outcome.broken.is_empty(), "{options}: {:#?}", outcome.broken);
}

/// Breaks each rule in the configuration that is given for it, and expects that property not to hold.
fn are_caught<M, Mutant: ValueEnum>(property_and_options: impl Fn(&Mutant) -> (&'static str, &'static str))
where
    M: clap::Args + Clone + Model + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync + 'static,
    M::Action: Clone + Debug + PartialEq + Send + Sync + 'static,
{
    for mutant in Mutant::value_variants() {
        let (expected, options) = property_and_options(mutant);
        let name = mutant.to_possible_value().expect("none is skipped").get_name().to_owned();
        let outcome = check(configured::<M>(&format!("{options} --mutant {name}")), 1);
        let caught = outcome.broken.iter().find(|(property, _)| *property == expected);
        let (property, steps) = caught.unwrap_or_else(|| panic!("{name} is not caught: {outcome:#?}"));
        println!("{name}: not true that {property}: {}", steps.join(", "));
    }
}

const NO_OTHER_ANSWER: &str = "responses match the abstract log";
const NOTHING_LOST: &str = "no acknowledged write is lost";
const ONE_LOG: &str = "all nodes expose the same log";
const OWN_HISTORY: &str = "every node's history describes its log";
const NOT_STALE: &str = "no strong read is stale";
const BOUNDED_PAUSE: &str = "the write pause is bounded";

#[test]
fn reads_fit_one_log_by_every_level_of_timestamps() {
    // By pages, which move while a read waits; by shards, of which another is written; with slots that all share.
    holds::<Reads>("--records 4 --truncates 1 --queries 2");
    holds::<Reads>("--records 3 --shards 2 --shard-slots 2");
    holds::<Reads>("--records 3 --shards 2 --page-slots 1");
    holds::<Reads>("--records 1 --recovered 2");
}

#[test]
fn reads_that_share_timestamps_fit_one_log() {
    holds::<Reads>("--readers 2 --records 2 --queries 1 --page-slots 1");
}

#[test]
fn writes_and_refusals_fit_one_log() {
    holds::<Reads>("--readers 0 --records 5 --truncates 2 --shards 2 --mismatches");
}

#[test]
fn every_broken_rule_of_a_reign_is_caught() {
    use reads::Mutant::*;
    are_caught::<Reads, reads::Mutant>(|mutant| match mutant {
        DecidedByVisible => ("writes match the abstract log", "--readers 0"),
        AnsweredBeforeStamped => ("acknowledged writes are visible", ""),
        PublishedBeforeVisible | AppliedPastPublished => {
            ("records that the RO applied are visible on the RW", "")
        }
        MismatchAtOnce => (NO_OTHER_ANSWER, "--readers 0 --mismatches"),
        CompletionForSendTime | SendTimeBeforeValue => {
            (NO_OTHER_ANSWER, "--readers 2 --records 2 --queries 1 --page-slots 1")
        }
        StampsForgotten => (NO_OTHER_ANSWER, "--records 1 --recovered 2"),
        StampedAfterPublished | TruncateStampsNoPage | RangeNotCheckedAgain => (NO_OTHER_ANSWER, ""),
    });
}

#[test]
fn one_log_goes_on_through_restarts_and_promotions() {
    holds::<Epochs>("--nodes 2 --replicas 0 --promotions 0 --losses 0 --records 3 --crashes 2");
    holds::<Epochs>("--nodes 2 --records 3");
    holds::<Epochs>("--records 1");
    holds::<Epochs>("--records 1 --promotions 2 --losses 0 --crashes 0");
}

#[test]
fn one_log_goes_on_when_a_node_joins() {
    holds::<Epochs>("--joins --records 2 --losses 2 --crashes 0");
}

#[test]
fn every_broken_rule_of_epochs_is_caught() {
    use epochs::Mutant::*;
    are_caught::<Epochs, epochs::Mutant>(|mutant| match mutant {
        AppliedPastPublished | OldBytesBelieved => (ONE_LOG, "--records 1"),
        NoLeaseWait => ("strong reads match the abstract log", "--records 1"),
        ShownUnflushed | RecoveredAtOnce | NotTheFurthest | OnePledge => (NOTHING_LOST, "--records 1"),
        DropsAllReceived => (NOTHING_LOST, "--nodes 2 --records 2"),
        StartNotAwaited => (NOTHING_LOST, "--records 1 --promotions 2 --losses 0"),
        JoinerCountsAtOnce => (NOTHING_LOST, "--joins --records 1 --crashes 0"),
    });
}

#[test]
fn the_right_to_answer_ends_before_another_rw_begins() {
    holds::<Leases>("--replicas 0 --lease 1");
    holds::<Leases>("--replicas 1");
    holds::<Leases>("--replicas 2");
}

#[test]
fn only_the_shortest_silence_of_a_voter_counts_toward_the_lease_wait() {
    holds::<Silence>("--replicas 1");
    holds::<Silence>("--replicas 2");
    let broken = check(configured::<Silence>("--takes-longest"), 1).broken;
    assert!(matches!(broken[..], [("no lease outlasts the wait", _)]), "{broken:#?}");
}

#[test]
fn every_broken_rule_of_leases_is_caught() {
    use leases::Mutant::*;
    are_caught::<Leases, leases::Mutant>(|mutant| match mutant {
        NoWait => ("at most one RW serves strong reads at a time", ""),
        CountedByHearing => ("at most one RW serves strong reads at a time", "--ros 1"),
        FromArrival => ("no RO serves strong reads under a superseded RW", "--ros 1 --replicas 0"),
        NotSetBack => ("no RO serves strong reads under a superseded RW", "--replicas 2"),
    });
}

// Each read lease scenario is checked with the rules intact, and again with the mutants that it exposes.
const COMMITS: &str = "--records 2 --requests 2 --other-shard";
const PAUSED_READER: &str = "--pauses --records 2 --requests 2 --releases";
const RELEASES: &str = "--releases --requests 3";
const RESETS: &str = "--resets --records 2 --requests 2";
const DRIFT: &str = "--lease 4 --drift 4 --requests 2";
const RECOVERY: &str = "--recovered --records 2 --pauses";
const FAILOVER: &str = "--successor --resets --pauses --records 2";
const STUCK_HOLDER: &str = "--progress writes --lease 4 --requests 2";
const LOST_HOLDER: &str = "--progress writes --lease 4 --resets";
const DISTANT_RO: &str = "--progress joins --records 4";

#[test]
fn read_leases_serve_no_stale_read() {
    for scenario in [COMMITS, PAUSED_READER, RELEASES, RESETS, DRIFT, RECOVERY, FAILOVER] {
        holds::<ReadLeases>(scenario);
    }
}

#[test]
fn read_leases_make_progress() {
    for scenario in [STUCK_HOLDER, LOST_HOLDER, DISTANT_RO] {
        holds::<ReadLeases>(scenario);
    }
}

#[test]
fn read_leases_serve_a_stale_read_beyond_the_drift_bound() {
    let outcome = check(configured::<ReadLeases>("--lease 4 --drift 3"), 1);
    assert!(outcome.broken.iter().any(|(property, _)| *property == NOT_STALE), "{outcome:#?}");
}

#[test]
fn every_broken_rule_of_read_leases_is_caught() {
    use read_leases::Mutant::*;
    are_caught::<ReadLeases, read_leases::Mutant>(|mutant| match mutant {
        OnlyResponseGated | OnlyQuorumGated | EchoAsGrant | GrantOutsideLock => (NOT_STALE, COMMITS),
        ReportedBeforeStamped | LeaseFromArrival => (NOT_STALE, COMMITS),
        SlotBeforeLease => (NOT_STALE, PAUSED_READER),
        GrantSurvivesRelease | AnyReleaseEndsEntry => (NOT_STALE, RELEASES),
        EntryEndsWithLink | InheritedNotStamped => (NOT_STALE, RESETS),
        NoDriftMargin => (NOT_STALE, DRIFT),
        GrantBeforeRecovery => (NOT_STALE, RECOVERY),
        NoEpochLease | GrantSurvivesLink => (NOT_STALE, FAILOVER),
        NoSuspension | NoWakeUp => (BOUNDED_PAUSE, STUCK_HOLDER),
        ExpiryNeedsLink => (BOUNDED_PAUSE, LOST_HOLDER),
        NoJoinPhase => ("a distant RO gets a lease", DISTANT_RO),
        PendingWithoutFetch => ("no read waits for a commit", PAUSED_READER),
    });
}

/// Checks a scenario, in which each of `events` must occur.
fn holds_and_reaches(scenario: &str, events: &str) {
    holds::<Failover>(&format!("{scenario} --reaches {events}"));
}

#[test]
fn one_log_survives_restarts_and_promotions() {
    holds_and_reaches("--nodes 2 --replicas 0 --records 3 --crashes 2", "resumed");
    holds_and_reaches("--nodes 2 --records 3 --crashes 1 --promotions failover", "successor-committed");
    holds_and_reaches("--crashes 1 --promotions failover", "failed-over,switched-over,started-superseded");
    holds_and_reaches("--promotions failover,failover", "superseded,fenced,redirected");
    holds_and_reaches("--batched --promotions forced,failover", "failed-over");
    holds_and_reaches("--batched --replicas 2 --promotions failover,failover", "successor-committed");
    holds_and_reaches(
        "--batched --nodes 2 --crashes 1 --promotions failover,failover",
        "successor-committed",
    );
    holds_and_reaches("--batched --promotions forced,forced", "tie-broken");
    holds_and_reaches("--batched --joins --promotions forced,failover", "failed-over");
    holds_and_reaches(
        "--batched --nodes 4 --replicas 2 --promotions failover,failover",
        "successor-committed",
    );
}

/// Each node in turn becomes the RW, and may fail before it ships a record.
const FOUR_EPOCHS: &str = "--batched --handshakes --records 2 --promotions election:1,election:0,election:2";

#[test]
fn an_ro_keeps_acknowledged_writes_through_abandoned_epochs() {
    holds_and_reaches(FOUR_EPOCHS, "kept-up-to-fork,promised-during-handshake");
}

#[test]
fn one_log_survives_a_joining_node() {
    holds_and_reaches("--joins --records 2 --promotions failover", "joiner-counted,failed-over");
    holds_and_reaches("--joins --batched --crashes 1 --promotions failover,failover", "joiner-counted");
    holds_and_reaches("--joins --batched --nodes 4 --promotions failover,failover", "joiner-counted");
    holds_and_reaches("--joins --batched --interleaved --timeouts 2 --promotions failover", "failed-over");
}

#[test]
fn concurrent_promotions_lose_no_write() {
    for (scenario, events) in [
        (
            "--promotions failover,failover --timeouts 1 --abandons",
            "outbid,released,outcome-unknown,abandoned",
        ),
        ("--promotions election:1,election:2 --crashes 1 --ro-crashes", "outbid,resumed"),
        ("--promotions failover:1,failover:2 --replicas 0", "switched-over"),
        ("--promotions failover:1,failover:2 --replicas 0 --records 0 --crashes 1", "outbid,failed-over"),
        (
            "--promotions election:1,election:2 --nodes 4 --replicas 2",
            "outbid,successor-committed,unfit-skipped",
        ),
        ("--promotions switchover:1,election:2 --abandons", "unfit-skipped"),
        ("--promotions election:1 --nodes 4 --replicas 2 --timeouts 2", "term-contested"),
    ] {
        holds_and_reaches(&format!("--batched --interleaved {scenario}"), events);
    }
}

#[test]
fn quorum_elections_lose_no_write() {
    const RIVALS: &str = "--promotions quorum-election:1,quorum-election:2";
    for (scenario, events) in [
        (format!("{RIVALS} --interleaved --crashes 1 --ro-crashes"), "outbid,resumed"),
        (format!("{RIVALS} --interleaved --timeouts 1 --abandons"), "released,outcome-unknown,abandoned"),
        (format!("{RIVALS} --nodes 4 --replicas 2"), "unfit-skipped"),
        (format!("{RIVALS} --joins --nodes 4"), "joiner-counted"),
        (format!("{RIVALS} --joins --crashes 1"), "joiner-counted"),
        (format!("{RIVALS} --accident corruption"), "doubt-refused"),
        ("--promotions switchover:1,quorum-election:2 --interleaved --abandons".into(), "abandoned"),
    ] {
        let events = format!("quorum-elected,successor-committed,{events}");
        holds_and_reaches(&format!("--batched {scenario}"), &events);
    }
}

/// The second RW lacks `election_timeout`, and inherits the first one's permit.
const OUTDATED_PERMIT: &str =
    "--batched --interleaved --no-permit 1 --promotions switchover:1,quorum-election:2";

#[test]
fn a_quorum_election_needs_an_awaited_ro_and_a_permit() {
    for cause in ["--replicas 0", "--no-permit 0"] {
        let scenario = format!("--batched --interleaved --crashes 1 --promotions quorum-election:1 {cause}");
        let options = format!("{scenario} --reaches not-permitted,quorum-elected,unfit-skipped");
        let broken = check(configured::<Failover>(&options), 1).broken;
        let unreached = Vec::from_iter(broken.iter().map(|(property, _)| *property));
        assert_eq!(unreached, ["reaches QuorumElected", "reaches UnfitSkipped"], "{cause}: {broken:#?}");
    }
    holds_and_reaches(OUTDATED_PERMIT, "not-permitted,quorum-elected,switched-over");
}

#[test]
fn an_interrupted_switchover_loses_no_write() {
    for (scenario, events) in [
        ("switchover:1,recovery:0 --timeouts 2 --abandons", "recovered,candidate-found"),
        ("switchover:1,recovery:0 --timeouts 1 --abandons --replicas 0", "recovered"),
        ("switchover:1 --timeouts 1 --crashes 1 --ro-crashes", "resumed"),
        ("switchover:1 --timeouts 1 --nodes 4 --replicas 2", "successor-committed"),
    ] {
        let events = format!("switched-over,switchover-rolled-back,{events}");
        holds_and_reaches(&format!("--batched --interleaved --promotions {scenario}"), &events);
    }
}

#[test]
fn local_loses_only_the_unshipped_writes_of_a_dead_rw() {
    let local = "--batched --replicas 0 --records 2 --crashes 1 --promotions";
    holds_and_reaches(&format!("{local} failover --interleaved --timeouts 1"), "log-discarded,may-be-alive");
    holds_and_reaches(&format!("{local} switchover,switchover"), "successor-committed");
}

#[test]
fn disk_accidents_lose_no_write_within_the_limits() {
    for (scenario, events) in [
        ("rollback --promotions failover", "started-rolled-back,rollback-noticed,log-kept,fork-refused"),
        ("rollback --batched --records 2 --crashes 1 --promotions failover", "started-rolled-back"),
        ("rollback --batched --promotions failover,failover", "started-rolled-back"),
        ("rollback --batched --interleaved --promotions failover", "started-rolled-back"),
        ("wipe --batched --interleaved --timeouts 1 --promotions failover", "started-empty"),
        ("clone --batched --promotions failover", "started-as-copy,duplicate-refused,joiner-counted"),
        ("wipe --batched --promotions failover,failover", "started-empty,joiner-counted"),
        ("wipe --batched --nodes 4 --replicas 2 --promotions failover", "started-empty,joiner-counted"),
    ] {
        holds_and_reaches(&format!("--accident {scenario}"), events);
    }
}

#[test]
fn a_corrupt_log_loses_no_write() {
    for scenario in [
        "--crashes 1 --ro-crashes --promotions failover",
        "--crashes 1 --ro-crashes --promotions resume",
        "--promotions election:1,election:2",
        "--replicas 2 --crashes 1 --promotions failover",
        "--nodes 4 --replicas 2 --promotions failover",
        "--joins --promotions failover",
    ] {
        holds_and_reaches(
            &format!("--accident corruption --batched {scenario}"),
            "started-in-doubt,doubt-refused,successor-committed",
        );
    }
}

#[test]
fn a_restored_copy_costs_no_write() {
    for scenario in [
        "--crashes 1 --promotions failover",
        "--crashes 1 --ro-crashes --promotions resume",
        "--nodes 4 --replicas 2 --promotions failover",
        "--promotions switchover,failover",
    ] {
        holds_and_reaches(
            &format!("--accident restore --batched {scenario}"),
            "started-in-doubt,doubt-refused,successor-committed",
        );
    }
}

#[test]
fn k_damaged_disks_cost_no_write() {
    for second in ["corruption", "restore"] {
        let accidents = format!("--accident corruption --second-accident {second} --replicas 2 --batched");
        holds_and_reaches(&format!("{accidents} --promotions failover"), "doubt-refused,successor-committed");
    }
}

/// The RW may crash or fall silent at any step of the change.
#[test]
fn the_commit_mode_follows_joining_voters_and_loses_no_write() {
    for (scenario, events) in [
        ("--nodes 2 --records 2 --crashes 1 --ro-crashes --promotions failover", "loss-refused,failed-over"),
        ("--nodes 2 --crashes 1 --interleaved --timeouts 1 --promotions switchover", "switched-over"),
        ("--nodes 2 --crashes 1 --promotions quorum-election:1,quorum-election:0", "quorum-elected"),
        ("--nodes 5 --promotions quorum-election:1", "loss-refused,quorum-elected"),
    ] {
        holds_and_reaches(&format!("--batched --auto --joins {scenario}"), &format!("mode-raised,{events}"));
    }
}

#[test]
fn removals_of_voters_lose_no_write() {
    for (scenario, events) in [
        ("--nodes 2 --records 2 --removals 1 --crashes 1 --promotions failover", "continued-alone"),
        ("--removals 2 --crashes 1 --promotions quorum-election:1", "member-removed,continued-alone"),
        ("--removals 1 --promotions quorum-election:1,failover", "member-removed,successor-committed"),
        ("--nodes 5 --removals 1 --promotions quorum-election:1", "mode-lowered,quorum-elected"),
    ] {
        holds_and_reaches(&format!("--batched --auto {scenario}"), events);
    }
}

#[test]
fn every_broken_rule_of_failover_is_caught() {
    use failover::Mutant::*;
    are_caught::<Failover, failover::Mutant>(|mutant| match mutant {
        AppliedPastPublished => (ONE_LOG, "--crashes 1"),
        OldBytesBelieved => (OWN_HISTORY, "--crashes 1"),
        ShownUnflushed => (NOTHING_LOST, "--crashes 1"),
        NoLeaseWait => (NOT_STALE, "--promotions failover"),
        RecoveredAtOnce | NotTheFurthest | OnePledge => (NOTHING_LOST, "--crashes 1 --promotions failover"),
        DropsAllReceived => (NOTHING_LOST, "--nodes 2 --records 2 --crashes 1 --promotions failover"),
        StartNotAwaited => (NOTHING_LOST, "--crashes 1 --promotions election:2,election:0"),
        PeersNotAwaited => ("the cluster is bootstrapped once", "--accident wipe"),
        ObjectionIgnored => (NOTHING_LOST, "--accident rollback"),
        SilentRwNotProbed => {
            ("one RW commits in each epoch", "--records 0 --replicas 0 --promotions failover,failover")
        }
        PromiseNotPersisted => (NOTHING_LOST, "--batched --crashes 1 --ro-crashes --promotions failover"),
        ReleasedAfterTimeout => {
            (NOTHING_LOST, "--batched --interleaved --timeouts 1 --promotions election:1")
        }
        AlwaysDiscards => ("only a promotion makes an RO drop committed records", "--accident rollback"),
        JoinerCountsAtOnce => (NOTHING_LOST, "--joins --promotions failover"),
        HistoryAdoptedFirst => (OWN_HISTORY, FOUR_EPOCHS),
        CopyDoubtsOwnEpoch => {
            (NOTHING_LOST, "--batched --accident restore --crashes 1 --promotions failover")
        }
        DoubtHidden => (NOTHING_LOST, "--batched --accident corruption --promotions failover"),
        CountsThroughModeChange | EarlierWritesNotAwaited => {
            (NOTHING_LOST, "--batched --handshakes --auto --joins --nodes 2 --promotions failover")
        }
        LossAccepted => {
            (NOTHING_LOST, "--batched --auto --joins --nodes 2 --crashes 1 --promotions failover")
        }
        RemovedAtOnce => (NOTHING_LOST, "--batched --handshakes --auto --removals 1 --promotions failover"),
        PermitIgnored => (NOTHING_LOST, "--batched --replicas 0 --promotions quorum-election:1"),
        PermitInherited => ("a quorum election replaces only an RW that permits it", OUTDATED_PERMIT),
    });
}
