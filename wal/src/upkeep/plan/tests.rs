use super::*;

const SECOND: Duration = Duration::from_secs(1);

const fn lsn(value: u64) -> Lsn {
    Lsn::new(value)
}

/// An RW with two checkpoints, and too little log after them for a third.
const QUIET: Checkpoints = Checkpoints {
    is_rw: true,
    start: lsn(2400),
    count: 2,
    newest: lsn(2000),
    oldest_kept: lsn(1000),
    newest_bytes: 500,
    log_bytes: 400,
    log_bytes_max: 1000,
    requested: Lsn::ZERO,
    has_quarantined: false,
    frees_space: false,
    erasure_boundary: None,
};
/// The same, without any log after them.
const STILL: Checkpoints = Checkpoints { start: QUIET.newest, log_bytes: 0, ..QUIET };

#[test]
fn a_checkpoint_is_due_for_each_reason_and_for_no_other() {
    let cases = [
        (QUIET, None),
        (Checkpoints { log_bytes: 999, ..QUIET }, None),
        (Checkpoints { log_bytes: 1000, ..QUIET }, Some(Reason::LogSize)),
        (Checkpoints { log_bytes: 1000, newest_bytes: 1001, ..QUIET }, None),
        (Checkpoints { requested: lsn(2000), ..QUIET }, None),
        (Checkpoints { requested: lsn(2400), ..QUIET }, Some(Reason::Requested)),
        (Checkpoints { requested: lsn(2408), ..QUIET }, None),
        (Checkpoints { frees_space: true, ..QUIET }, Some(Reason::DiskSpace)),
        (Checkpoints { frees_space: true, ..STILL }, None),
        (Checkpoints { erasure_boundary: Some(lsn(1000)), ..QUIET }, None),
        (Checkpoints { erasure_boundary: Some(lsn(2400)), ..QUIET }, Some(Reason::Erasure)),
        (Checkpoints { erasure_boundary: Some(lsn(2408)), ..QUIET }, None),
    ];
    for (seen, write) in cases {
        assert_eq!(checkpoints(&seen).write, write, "{seen:?}");
    }
}

#[test]
fn u3_a_quarantined_checkpoint_is_replaced_until_there_are_two() {
    let write = |count, seen| checkpoints(&Checkpoints { count, has_quarantined: true, ..seen }).write;
    assert_eq!(
        [0, 1, 2].map(|count| write(count, QUIET)),
        [Some(Reason::Quarantine), Some(Reason::Quarantine), None]
    );
    assert_eq!(write(1, STILL), None, "it would overwrite the only valid one");
    assert_eq!(checkpoints(&Checkpoints { count: 1, ..QUIET }).write, None);
}

#[test]
fn w12_x3_a_log_that_stands_still_does_not_keep_the_log_before_it() {
    let erasing = Checkpoints { erasure_boundary: Some(lsn(2000)), ..STILL };
    let advances = [
        STILL,
        Checkpoints { frees_space: true, ..QUIET },
        Checkpoints { frees_space: true, ..STILL },
        erasing,
    ];
    assert_eq!(advances.map(|seen| checkpoints(&seen).advance_log), [false, false, true, true]);

    let ro = Checkpoints { is_rw: false, ..erasing };
    let keeps = [
        ro,
        erasing,
        Checkpoints { start: lsn(2008), ..ro },
        Checkpoints { erasure_boundary: Some(lsn(2008)), ..ro },
    ];
    assert_eq!(keeps.map(|seen| checkpoints(&seen).keep_only_newest), [true, false, false, false]);
}

#[test]
fn a_census_follows_a_change_but_takes_at_most_a_hundredth_of_the_time() {
    let inputs = CensusInputs { log_format: 4, ..CensusInputs::default() };
    let due = Eviction { inputs, kept_bytes: 1, since_last: SECOND, ..Eviction::default() };
    let cases = [
        (due, true),
        (Eviction { last_inputs: inputs, ..due }, false),
        (Eviction { kept_bytes: 0, ..due }, false),
        (Eviction { since_last: SECOND / 2, ..due }, false),
        (Eviction { last_took: SECOND, since_last: 99 * SECOND, ..due }, false),
        (Eviction { last_took: SECOND, since_last: 100 * SECOND, ..due }, true),
    ];
    for (seen, is_due) in cases {
        assert_eq!(census(&seen), is_due, "{seen:?}");
    }
}

/// 80 layers, for which a survey of one second found nothing to do a minute ago, then `change`.
fn after_survey(change: impl FnOnce(&mut Compaction)) -> CompactionJobs {
    let mut seen = Compaction {
        layers: 80,
        is_consistent: true,
        settled: Some(Settled { inputs: SurveyInputs::default(), layers: 80 }),
        last_took: SECOND,
        since_last: 60 * SECOND,
        ..Compaction::default()
    };
    change(&mut seen);
    compaction(&seen)
}

#[test]
fn u1_a_survey_is_due_exactly_while_something_differs_from_what_the_last_one_acted_on() {
    let changes: [fn(&mut Compaction); 8] = [
        |seen| seen.inputs.removals += 1,
        |seen| seen.inputs.last_deletion = lsn(8),
        |seen| seen.inputs.disk = DiskLevel::Low,
        |seen| seen.inputs.corrupt = [7].into(),
        |seen| seen.layers = 91,
        |seen| seen.is_erasing = true,
        |seen| seen.can_resume_clustering = true,
        |seen| seen.settled = None,
    ];
    assert_eq!(changes.map(|change| after_survey(change).survey), [true; 8]);
    assert_eq!(after_survey(|seen| seen.layers = 90), CompactionJobs { survey: false, is_clean: true });
    let while_replaying = after_survey(|seen| {
        seen.settled = None;
        seen.is_consistent = false;
    });
    assert_eq!(
        while_replaying,
        CompactionJobs { survey: false, is_clean: true },
        "an RO must get the log that it lacks"
    );
}

#[test]
fn w12_a_full_disk_shortens_the_pause_between_surveys() {
    let plan = |disk, seconds| {
        after_survey(|seen| {
            seen.inputs.disk = disk;
            seen.since_last = seconds * SECOND;
        })
    };
    let waiting = CompactionJobs { survey: false, is_clean: false };
    let due = CompactionJobs { survey: true, is_clean: true };
    assert_eq!([19, 20].map(|seconds| plan(DiskLevel::Low, seconds)), [waiting, due]);
    assert_eq!([9, 10].map(|seconds| plan(DiskLevel::Exhausted, seconds)), [waiting, due]);
}

#[test]
fn w12_an_ro_takes_the_next_segment_only_after_a_round_of_each_job() {
    let before = Instant::now();
    let taken = before + SECOND;
    let after = Some(taken + SECOND);
    let clean = Cleanup { checkpoints: after, has_layers: true, compaction: after };
    let cases = [
        clean,
        Cleanup { has_layers: false, compaction: None, ..clean },
        Cleanup { compaction: None, ..clean },
        Cleanup { compaction: Some(before), ..clean },
        Cleanup { checkpoints: Some(before), ..clean },
    ];
    assert_eq!(cases.map(|cleanup| cleanup.is_after(taken)), [true, true, false, false, false]);
}

#[test]
fn f19_thirty_passes_scrub_an_offloaded_layer_once() {
    for checksum in [0, 29, u64::MAX] {
        assert_eq!((1000..1030).filter(|pass| scrubs_offloaded(*pass, checksum)).count(), 1);
    }
}

#[test]
fn a5_without_room_only_local_files_are_repaired() {
    let missing = Repair { is_corrupt: true, is_on_disk: false, has_room: true };
    let cases = [
        missing,
        Repair { has_room: false, is_on_disk: true, ..missing },
        Repair { has_room: false, ..missing },
        Repair { is_corrupt: false, ..missing },
    ];
    assert_eq!(cases.map(|seen| repair(&seen)), [true, true, false, false]);
}

#[test]
fn offloading_slows_down_while_nothing_changes() {
    let pause_max = offload_pause_max(SECOND);
    let pauses = [0, 2, 4].map(|seconds| pause_after_offload(seconds * SECOND, false, pause_max));
    assert_eq!(pauses, [OFFLOAD_POLL, 4 * SECOND, 6 * SECOND]);
    assert_eq!(pause_after_offload(pause_max, true, pause_max), SECOND);

    let quiet = Offloading { pause: 60 * SECOND, ..Offloading::default() };
    let changed = Offloading { inputs: OffloadInputs { excess_bytes: 1, ..quiet.inputs }, ..quiet };
    let cases = [
        (quiet, 60 * SECOND),
        (changed, OFFLOAD_POLL),
        (Offloading { listing_took: 2 * SECOND, ..changed }, 8 * SECOND),
        (Offloading { failures: 1, ..changed }, SECOND),
        (Offloading { has_failed_read: true, ..quiet }, OFFLOAD_POLL),
        (Offloading { has_failed_read: true, failures: 1, ..quiet }, 60 * SECOND),
        (Offloading { is_stalled: true, failures: 1, ..quiet }, SECOND),
    ];
    for (seen, pause) in cases {
        assert_eq!(offload_pause(&seen), pause, "{seen:?}");
    }
}
