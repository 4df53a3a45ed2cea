//! verbs: inline data, and transfers under a locked memory limit.

#![cfg(feature = "verbs")]

mod verbs {
    use std::os::unix::process::CommandExt as _;
    use std::process::Command;
    use std::sync::atomic::{AtomicU64, Ordering};

    use headwater_rdma::{Access, BELL_WORDS, Export, Link, LinkError, Post, Region, Source, Transfer};

    use crate::common::{self, wait_for};

    const LOG: u32 = 1;

    fn log(words: usize) -> Export {
        Export { id: LOG, region: Region::create("log", BELL_WORDS + words).unwrap(), access: Access::Write }
    }

    #[test]
    #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
    fn small_writes_are_inline_and_larger_ones_staged() {
        assert_small_are_inline(|link, at, words| link.write(LOG, at, words).unwrap());
        assert_small_are_inline(|link, at, words| {
            let memory = Vec::from_iter(words.iter().map(|word| AtomicU64::new(*word)));
            let id = link.transfer(Transfer::new(Source::Memory(&memory), LOG, at), &[], &mut Vec::new());
            assert!(link.is_complete(id.unwrap()).unwrap());
        });
    }

    fn assert_small_are_inline(write: impl Fn(&dyn Link, usize, &[u64])) {
        const SIZES: usize = 40;
        let log = log(SIZES * SIZES);
        let (_owner, link) = common::verbs(vec![log.clone()], vec![]);
        let (mut buffer, mut inline_sizes) = ([0; SIZES], Vec::new());
        for size in 1..=SIZES {
            let before = link.stats();
            buffer.fill(size as u64);
            write(&*link, BELL_WORDS + (size - 1) * SIZES, &buffer[..size]);
            // Both paths have copied the words by now.
            std::hint::black_box(&mut buffer).fill(u64::MAX);
            let after = link.stats();
            match (after.inline_writes - before.inline_writes, after.staged_bytes - before.staged_bytes) {
                (1, 0) => inline_sizes.push(size),
                other => assert_eq!(other, (0, size as u64 * 8)),
            }
        }
        link.ring(LOG).unwrap();
        wait_for("the doorbell", || log.region.rings() > 0);
        for (row, size) in log.region.words()[BELL_WORDS..].chunks(SIZES).zip(1..) {
            let expected = (0..SIZES).map(|i| if i < size { size as u64 } else { 0 });
            assert!(row.iter().map(|word| word.load(Ordering::Relaxed)).eq(expected), "{size} words");
        }
        let inline_words = inline_sizes.len();
        assert!(inline_words < SIZES && inline_sizes.into_iter().eq(1..=inline_words));
        // Hardware may grant less, or nothing.
        if headwater_rdma::verbs::devices().unwrap().iter().all(|device| device.name.starts_with("rxe")) {
            assert_eq!(inline_words * 8, 256);
        }
    }

    #[test]
    #[ignore = "needs RDMA devices: scripts/test-in-soft-roce"]
    fn the_hard_memlock_applies_and_a_source_is_registered_only_if_that_is_unlimited() {
        // No link fits in the soft limit.
        for limit in ["8192", "unlimited"] {
            let mut command = Command::new("sh");
            command.args(["-c", &format!("ulimit -l {limit} && ulimit -S -l 64 && exec \"$0\" \"$@\"")]);
            command.arg(std::env::current_exe().unwrap());
            command.args(["--exact", "verbs_posting::verbs::peer::transfers", "--ignored"]);
            // Root is exempt from the limit.
            let output = command.uid(65534).gid(65534).output().unwrap();
            let stdout = String::from_utf8_lossy(&output.stdout);
            assert!(stdout.contains("ok. 1 passed"), "limit {limit}: {stdout}");
        }
    }

    mod peer {
        use rustix::process::{Resource, getrlimit};

        use super::*;

        #[test]
        #[ignore = "the child process of another test"]
        fn transfers() {
            const WORDS: usize = 1000;
            let log = log(WORDS);
            let (_owner, link) = common::verbs(vec![log.clone()], vec![]);
            // It would fit under the limit, but a later link may need that room.
            let source = Region::create("source", WORDS).unwrap();
            source.words().iter().for_each(|word| word.store(7, Ordering::Relaxed));
            let is_limited = getrlimit(Resource::Memlock).maximum.is_some();
            match link.register_source(&source) {
                Err(LinkError::Locked { bytes: 8000, limit: Some(0x80_0000), .. }) => assert!(is_limited),
                registered => assert!(registered.is_ok() && !is_limited, "{registered:?}"),
            }
            let transfer = Transfer::new(Source::Memory(source.words()), LOG, BELL_WORDS);
            link.transfer(transfer, &[Post::Ring { region: LOG }], &mut Vec::new()).unwrap();
            wait_for("the doorbell", || log.region.rings() > 0);
            assert!(log.region.words()[BELL_WORDS..].iter().all(|word| word.load(Ordering::Relaxed) == 7));
            let stats = link.stats();
            assert_eq!((stats.sends, stats.staged_bytes), (1, if is_limited { 8000 } else { 0 }));
        }
    }
}
