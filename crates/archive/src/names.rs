//! The names of an archive's directories and objects.

use std::fmt;
use std::num::NonZeroU32;

use headwater_protocol::{Epoch, EpochStart, History, Lsn};
use object_store::path::Path;
use uuid::Uuid;

use crate::Archive;

/// The maximum size of a log object.
pub(crate) const OBJECT_BYTES: u64 = 8 << 20;
const HISTORY: &str = "history.json";
/// Digits of the length in a log object's name. Version 0.1.0 wrote a 20-digit epoch there, and ignores the field.
const LENGTH_DIGITS: usize = 8;
const ID_DIGITS: usize = 8;

/// The directory of one epoch. It names the RW and the epoch's id too, so two runs with one number share no objects.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct EpochDir {
    pub(crate) epoch: Epoch,
    pub(crate) node: Uuid,
    pub(crate) id: Option<NonZeroU32>,
}

impl EpochDir {
    /// Stands for the root of a data directory, which keeps its layers as an epoch's directory does. It sorts last, so
    /// its copy of a layer is preferred.
    pub(crate) const DATA_DIR: EpochDir = EpochDir { epoch: Epoch::MAX, node: Uuid::max(), id: None };

    pub(crate) fn of(start: &EpochStart) -> EpochDir {
        EpochDir { epoch: start.epoch, node: start.node, id: start.id }
    }

    pub(crate) fn parse(name: &str) -> Option<EpochDir> {
        let (epoch, rest) = name.split_once('-')?;
        let (node, id) = match rest.rsplit_once('-').filter(|(_, id)| id.len() == ID_DIGITS) {
            Some((node, id)) => (node, Some(NonZeroU32::new(u32::from_str_radix(id, 16).ok()?)?)),
            None => (rest, None),
        };
        Some(EpochDir { epoch: Epoch::new(epoch.parse().ok()?), node: node.parse().ok()?, id })
    }

    pub(crate) fn is_in(self, history: &History) -> bool {
        let index = history.0.binary_search_by_key(&self.epoch, |epoch| epoch.epoch);
        index.is_ok_and(|index| EpochDir::of(&history.0[index]) == self)
    }
}

impl fmt::Display for EpochDir {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:020}-{}", self.epoch.get(), self.node)?;
        self.id.map_or(Ok(()), |id| write!(f, "-{id:0ID_DIGITS$x}"))
    }
}

/// An object in an epoch's directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ObjectName {
    History,
    /// The name determines the contents, so an upload that is repeated or arrives late changes nothing. `bytes` is 0
    /// in objects from version 0.1.0.
    Log {
        from: Lsn,
        bytes: u64,
    },
    Checkpoint {
        from: Lsn,
        whole: Lsn,
        time_ms: u64,
        /// Omitted if zero.
        layers_end: Lsn,
    },
}

impl ObjectName {
    pub(crate) fn parse(name: &str) -> Option<ObjectName> {
        if name == HISTORY {
            return Some(ObjectName::History);
        }
        let lsn = |digits: &str| digits.parse().ok().map(Lsn::new).filter(|lsn| lsn.is_possible());
        let (numbers, extension) = name.split_once('.')?;
        match (extension, &*Vec::from_iter(numbers.split('-'))) {
            ("log", [from, second]) => {
                let number: u64 = second.parse().ok()?;
                let bytes = if second.len() == LENGTH_DIGITS { number } else { 0 };
                Some(ObjectName::Log { from: lsn(from)?, bytes })
            }
            ("checkpoint", [from, whole, time_ms, rest @ ..]) if rest.len() <= 1 => {
                Some(ObjectName::Checkpoint {
                    from: lsn(from)?,
                    whole: lsn(whole)?,
                    time_ms: time_ms.parse().ok()?,
                    layers_end: rest.first().map_or(Some(Lsn::ZERO), |end| lsn(end))?,
                })
            }
            _ => None,
        }
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ObjectName::History => f.write_str(HISTORY),
            ObjectName::Log { from, bytes } => write!(f, "{:020}-{bytes:0LENGTH_DIGITS$}.log", from.get()),
            ObjectName::Checkpoint { from, whole, time_ms, layers_end } => {
                write!(f, "{:020}-{:020}-{time_ms:020}", from.get(), whole.get())?;
                if *layers_end > Lsn::ZERO {
                    write!(f, "-{:020}", layers_end.get())?;
                }
                f.write_str(".checkpoint")
            }
        }
    }
}

impl Archive {
    pub(crate) fn path(&self, dir: EpochDir, name: ObjectName) -> Path {
        self.root.clone().join(dir.to_string()).join(name.to_string())
    }
}
