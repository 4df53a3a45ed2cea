use super::*;
use crate::{Step, StepKind};

fn seqno(n: u64) -> Seqno {
    Seqno::new(n).unwrap()
}

fn add(kind: StepKind, name: &str, n: u64) -> Step {
    Step::adding(kind, ShardName::new(name).unwrap(), seqno(n), n.to_string().into())
}

fn remove(kind: StepKind, name: &str, last: u64) -> Step {
    Step::removing(kind, ShardName::new(name).unwrap(), Seqno::ZERO, seqno(last))
}

/// Shard `a` with entries 0 to 599, shard `b` with one, and the tombstone `c`, at LSN 1.
fn source() -> ShardLog {
    let mut steps = Vec::from_iter((0..600).map(|n| add(StepKind::Append, "a", n)));
    steps.extend([
        add(StepKind::Append, "b", 0),
        add(StepKind::Append, "c", 0),
        remove(StepKind::Delete, "c", 0),
    ]);
    let log = ShardLog::new();
    log.record(Lsn::new(1), None).commit(steps).unwrap();
    log
}

struct Observed<F>(Vec<u8>, F);

impl<F: FnMut(usize)> Write for Observed<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1(self.0.len());
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn replay_makes_a_copy_equal_whenever_a_change_interrupts_it() {
    use StepKind::*;
    for change in [
        vec![add(Append, "a", 600), add(Append, "b", 1), add(Append, "0", 0)],
        vec![add(Append, "a", 600), remove(Truncate, "a", 200)],
        vec![add(Append, "a", 600), remove(Truncate, "a", 599)],
        vec![remove(Delete, "a", 599), remove(Delete, "b", 0), add(Recreate, "c", 7)],
        vec![remove(Delete, "a", 599), add(Recreate, "a", 600)],
    ] {
        for at in [0, 6000, 11_000] {
            let (log, mut due) = (source(), Some(change.clone()));
            let mut out = Observed(Vec::new(), |written| {
                if let Some(change) = due.take_if(|_| written >= at) {
                    log.record(Lsn::new(2), None).commit(change).unwrap();
                }
            });
            write(&log, &Selection::new(vec![String::new()], None), &mut out, || Lsn::new(2)).unwrap();
            let Copied { log: copy, consistency_point, .. } = read(&mut &out.0[..], u64::MAX).unwrap();
            copy.record(consistency_point, None).replaying().commit(change.clone()).unwrap();
            assert_eq!(copy.digest(), log.digest(), "{change:?} after {at} bytes");
        }
    }
}

#[test]
fn a_copy_has_only_the_selection_and_fails_if_it_is_cut_short_or_too_large() {
    let (selection, mut bytes) =
        (Selection::new(vec!["a".into(), "c".into()], NonZero::new(300)), Vec::new());
    write(&source(), &selection, &mut bytes, || Lsn::new(1)).unwrap();
    let copy = read(&mut &bytes[..], u64::MAX).unwrap().log;
    assert_eq!((copy.len(), copy.tombstones(), copy.bounds("a")), (1, 1, source().bounds("a")));
    assert_eq!(copy.read("a", |shard| shard.entries_from(Seqno::ZERO).count()), Some(300));
    let failure = |mut bytes: &[u8], memory_max| read(&mut bytes, memory_max).err().map(|error| error.kind());
    assert_eq!(failure(&bytes, copy.memory_bytes() - 1), Some(ErrorKind::QuotaExceeded));
    assert_eq!(failure(&bytes[..bytes.len() - 16], u64::MAX), Some(ErrorKind::UnexpectedEof));
    assert_eq!(failure(&[9; 16], u64::MAX), Some(ErrorKind::InvalidData));
}

#[test]
fn a_size_that_the_source_does_not_know_is_unknown_until_it_is_learned() {
    let (source, name) = (ShardLog::new(), ShardName::new("s").unwrap());
    let state = |log: &ShardLog| log.snapshot().info(&name, |_| true).unwrap();
    let [_, earlier, last] = [5, 6, 7].map(|number| {
        let (shard, seqno) = (name.clone(), Seqno::new(number).unwrap());
        source.apply(crate::Change::Append { shard, seqno, data: "data".into() }, Lsn::new(number)).unwrap();
        state(&source)
    });
    let (selection, mut bytes) = (Selection::new(vec![String::new()], NonZero::new(1)), Vec::new());
    write(&source, &selection, &mut bytes, || last.lsn).unwrap();
    assert_eq!(bytes[..8], BOUNDS.to_le_bytes());
    bytes[16..24].copy_from_slice(&Cold::UNKNOWN_BYTES.to_le_bytes());
    let copy = read(&mut &bytes[..], u64::MAX).unwrap().log;
    copy.learn_size(&earlier);
    assert_eq!(state(&copy).data_bytes, Cold::UNKNOWN_BYTES);
    copy.learn_size(&last);
    assert_eq!(state(&copy), last);
}
