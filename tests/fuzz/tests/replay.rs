//! Replays the corpus and seeded mutations of it. This is one test, because memory is counted per process.

#![allow(clippy::unwrap_used)]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::{env, fs, slice};

use headwater_fuzz::{TARGETS, target};

/// The default number of mutated inputs per target. `FUZZ_MUTATIONS` overrides it, and `FUZZ_TARGET` selects one target.
const CHANGED: u64 = 1000;

#[test]
fn no_input_breaks_anything() {
    let mutations = env::var("FUZZ_MUTATIONS").map_or(CHANGED, |count| count.parse().unwrap());
    let targets = env::var("FUZZ_TARGET").map_or(&TARGETS[..], |name| slice::from_ref(target(&name)));
    // Of all threads: a link has some of its own.
    let panics = Arc::new(Mutex::new(Vec::new()));
    let seen = panics.clone();
    std::panic::set_hook(Box::new(move |panic| seen.lock().unwrap().push(panic.to_string())));
    let mut broken = Vec::new();
    for target in targets {
        let mut check = |what: String, input: &[u8]| {
            let _ = catch_unwind(AssertUnwindSafe(|| target.check(input)));
            for panic in panics.lock().unwrap().drain(..) {
                broken.push(format!("{}: {what}: {panic}", target.name));
            }
        };
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(target.name);
        let mut files: Vec<_> = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).collect();
        files.sort();
        let kept: Vec<Vec<u8>> = files.iter().map(|file| fs::read(file).unwrap()).collect();
        for (file, input) in files.iter().zip(&kept) {
            check(file.display().to_string(), input);
        }
        for seed in 0..mutations {
            check(format!("seed {seed}"), &changed(&kept, seed));
        }
    }
    let _ = std::panic::take_hook();
    assert!(broken.is_empty(), "{} inputs:\n{}", broken.len(), broken[..broken.len().min(10)].join("\n"));
}

/// One of the inputs with a few changes.
fn changed(kept: &[Vec<u8>], seed: u64) -> Vec<u8> {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut input = random.choice(kept).unwrap().clone();
    for _ in 0..random.usize(1..5) {
        let at = random.usize(..=input.len());
        match random.u8(..6) {
            0 => input.truncate(at),
            1 => input.insert(at, random.u8(..)),
            2 => input.splice(at.., random.choice(kept).unwrap().iter().copied().skip(at)).for_each(drop),
            3 => drop(input.drain(at..(at + random.usize(..9)).min(input.len()))),
            4 => input.extend((0..random.usize(..17)).map(|_| random.u8(..))),
            _ => {
                if let Some(byte) = input.get_mut(at) {
                    *byte = if random.bool() { random.u8(..) } else { *byte ^ (1 << random.u8(..8)) };
                }
            }
        }
    }
    input
}
