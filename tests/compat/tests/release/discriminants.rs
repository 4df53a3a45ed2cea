//! The numbers that programs get by casting a released enum.

use headwater_protocol::status::ProblemKind::*;

#[test]
fn problem_kinds_keep_their_numbers_and_order() {
    let released = [
        NoRw,
        RollbackDetected,
        StaleRw,
        DiskFull,
        DiskStalled,
        MemoryFull,
        ReplicaTooSmall,
        TooFewReplicas,
        ArchiveGap,
        FsyncOff,
        Unreachable,
        MemoryLow,
        ArchiveFailing,
        ArchiveLate,
        ArchiveUnset,
        CheckpointFailing,
        EtcdUnavailable,
        ReloadFailing,
        CertificateInvalid,
        Detached,
        Lagging,
        MemberMissing,
        ReplicaUncounted,
        ReadLeaseMissing,
        Overloaded,
        ConnectionsRejected,
        LogLinesDropped,
    ];
    // Release be823bd added these. Kinds are ordered by urgency, so they do not all sort last.
    let added = [
        HistoryCorrupt,
        HistoryFailing,
        ReserveMissing,
        DiskLow,
        DiskSlow,
        CertificateExpiring,
        ClockJumped,
        RetentionUnenforced,
        RetentionClock,
        OffloadFailing,
    ];
    let added_by_1cc7b16e = [LogInDoubt, WritesLost, FailoverImpossible];
    for (number, kind) in released.into_iter().chain(added).chain(added_by_1cc7b16e).enumerate() {
        assert_eq!(kind as usize, number, "{kind:?}");
    }
    assert!(released.is_sorted());
    assert!(HistoryCorrupt < Unreachable, "a new critical kind precedes the warnings");
}
