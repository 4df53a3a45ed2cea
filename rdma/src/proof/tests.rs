use std::os::unix::net::UnixStream;
use std::thread;

use super::*;
use crate::{Read, Transport, shm};

const ID: RegionId = 1;

#[derive(Clone, Copy, Debug)]
enum Defect {
    None,
    /// The first write of more than this many words stalls the link, as a lost packet does.
    DropsAbove(usize),
    CutsOffLastWord,
    LosesDoorbells,
}

struct Faulty {
    link: Arc<dyn Link>,
    defect: Defect,
    is_stalled: std::sync::atomic::AtomicBool,
}

impl Link for Faulty {
    fn transport(&self) -> Transport {
        self.link.transport()
    }

    fn write(&self, region: RegionId, at_word: usize, words: &[u64]) -> Result<(), LinkError> {
        let is_lost = matches!(self.defect, Defect::DropsAbove(max) if words.len() > max);
        match self.defect {
            _ if self.is_stalled.fetch_or(is_lost, Ordering::Relaxed) || is_lost => Ok(()),
            Defect::CutsOffLastWord if words.len() > 1 => {
                self.link.write(region, at_word, &words[..words.len() - 1])
            }
            _ => self.link.write(region, at_word, words),
        }
    }

    fn ring(&self, region: RegionId) -> Result<(), LinkError> {
        if matches!(self.defect, Defect::LosesDoorbells) { Ok(()) } else { self.link.ring(region) }
    }

    fn write_now(&self, _: RegionId, _: usize, _: &[u64]) -> Result<bool, LinkError> {
        Ok(false)
    }

    fn read(&self, region: RegionId, word: usize) -> Read {
        self.link.read(region, word)
    }

    fn allow_reads_until(&self, _: u64) {}

    fn closed(&self) -> bool {
        self.link.closed()
    }

    fn close(&self) {
        self.link.close();
    }
}

/// The stage at which each side fails, if only the first one's writes have the defect.
fn failed_stages(defect: Defect, timeout: Duration) -> [Option<Stage>; 2] {
    let (first, second) = UnixStream::pair().unwrap();
    let side = |stream, defect| {
        let export = proof_export(ID).unwrap();
        let link = shm::link(stream, vec![export.clone()], Duration::from_secs(60)).unwrap();
        let link = Faulty { link, defect, is_stalled: false.into() };
        // The link is returned, so that it stays open for the other side.
        (prove(&link, &export.region, ID, timeout).err().map(|error| error.stage), link)
    };
    thread::scope(|scope| {
        let sides = [scope.spawn(|| side(first, defect)), scope.spawn(|| side(second, Defect::None))];
        sides.map(|side| side.join().unwrap()).map(|(stage, _)| stage)
    })
}

#[test]
fn a_working_link_is_proven_on_both_sides() {
    assert_eq!(failed_stages(Defect::None, Duration::from_secs(60)), [None, None]);
}

#[test]
fn both_sides_find_the_stage_at_which_one_direction_fails() {
    let cases = [
        (Defect::DropsAbove(0), Stage::Small),
        (Defect::LosesDoorbells, Stage::Small),
        (Defect::DropsAbove(128), Stage::Large),
        (Defect::CutsOffLastWord, Stage::Large),
    ];
    thread::scope(|scope| {
        for (defect, stage) in cases {
            scope.spawn(move || {
                assert_eq!(failed_stages(defect, Duration::from_secs(3)), [Some(stage); 2], "{defect:?}");
            });
        }
    });
}
