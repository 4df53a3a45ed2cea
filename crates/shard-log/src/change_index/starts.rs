//! The sorted texts at which blocks or groups start. Every write searches them, so a search misses the CPU's cache rarely.

/// Invariant: `texts` ascend and start with `common`, and `keys` has the [`key`] of the rest of each.
#[derive(Default)]
pub(super) struct Starts {
    texts: Vec<Box<str>>,
    common: Box<[u8]>,
    keys: Vec<u32>,
}

/// The first bytes, padded with zeros. The order of keys never contradicts that of their texts.
#[inline]
#[expect(clippy::big_endian_bytes, reason = "keys must sort like their bytes, and are never stored")]
fn key(bytes: &[u8]) -> u32 {
    let padded = || std::array::from_fn(|index| bytes.get(index).copied().unwrap_or(0));
    u32::from_be_bytes(bytes.first_chunk().copied().unwrap_or_else(padded))
}

fn common_bytes(a: &str, b: &str) -> usize {
    a.bytes().zip(b.bytes()).take_while(|(a, b)| a == b).count()
}

/// The shortest text that is above `lower`, and not above `upper`.
pub(super) fn between(lower: &str, upper: &str) -> Box<str> {
    upper[..upper.ceil_char_boundary(common_bytes(lower, upper) + 1)].into()
}

impl Starts {
    fn new(mut texts: Vec<Box<str>>) -> Starts {
        texts.shrink_to_fit();
        let ends = texts.first().zip(texts.last());
        let common: Box<[u8]> =
            ends.map_or(&[][..], |(first, last)| &first.as_bytes()[..common_bytes(first, last)]).into();
        let keys = texts.iter().map(|text| key(&text.as_bytes()[common.len()..])).collect();
        Starts { texts, common, keys }
    }

    pub(super) fn get(&self, index: usize) -> Option<&str> {
        self.texts.get(index).map(|text| &**text)
    }

    /// The number of texts that are not above `name`.
    #[inline]
    pub(super) fn count_up_to(&self, name: &str) -> usize {
        let Some(rest) = name.as_bytes().strip_prefix(&*self.common) else {
            return if name.as_bytes() < &*self.common { 0 } else { self.keys.len() };
        };
        let wanted = key(rest);
        let lower = self.count_keys_below(wanted);
        let equal = &self.keys[lower..];
        if equal.first() != Some(&wanted) {
            return lower;
        }
        let equal = equal.partition_point(|key| *key == wanted);
        lower + self.texts[lower..lower + equal].partition_point(|text| **text <= *name)
    }

    #[inline]
    fn count_keys_below(&self, wanted: u32) -> usize {
        if self.keys.len() > super::GROUP_BLOCKS_MAX {
            return self.keys.partition_point(|key| *key < wanted);
        }
        // Unlike a bisection, this loads all cache lines at the same time.
        self.keys.iter().map(|key| u32::from(*key < wanted)).sum::<u32>() as usize
    }

    pub(super) fn insert(&mut self, index: usize, text: Box<str>) {
        let rest = text.as_bytes().strip_prefix(&*self.common).filter(|_| !self.texts.is_empty());
        let key = rest.map(key);
        // Spare capacity would double the memory per name.
        self.texts.reserve_exact(1);
        self.texts.insert(index, text);
        match key {
            Some(key) => self.keys.insert(index, key),
            None => *self = Starts::new(std::mem::take(&mut self.texts)),
        }
    }

    pub(super) fn remove(&mut self, index: usize) -> Box<str> {
        self.keys.remove(index);
        let text = self.texts.remove(index);
        self.texts.shrink_to_fit();
        text
    }

    /// Removes the text at `index` and those after it, and returns both.
    pub(super) fn split_at(&mut self, index: usize) -> (Box<str>, Starts) {
        let upper = Starts::new(self.texts.split_off(index + 1));
        let middle = self.remove(index);
        *self = Starts::new(std::mem::take(&mut self.texts));
        (middle, upper)
    }
}
