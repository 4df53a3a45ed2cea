//! Finds how much inline data a device takes. No query reports it; creating a queue pair with too much fails.

use crate::memory::WORD_BYTES;

/// Larger writes are cheaper from registered memory, and would enlarge every entry of the send queue.
const BYTES_MAX: u32 = 256;

/// Calls `create` with decreasing sizes in whole words, down to zero, until it succeeds. Returns its last result.
pub(super) fn with_largest<T, E>(mut create: impl FnMut(u32) -> Result<T, E>) -> Result<T, E> {
    let mut sizes = (1..=BYTES_MAX / WORD_BYTES as u32).rev().map(|words| words * WORD_BYTES as u32);
    sizes.find_map(|bytes| create(bytes).ok()).map_or_else(|| create(0), Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_size_is_the_most_words_that_the_device_takes() {
        let chosen = |limit| with_largest(|bytes| if bytes <= limit { Ok(bytes) } else { Err(()) });
        assert_eq!([0, 7, 48, 96, 101, 216, 256, 956].map(chosen), [0, 0, 48, 96, 96, 216, 256, 256].map(Ok));
    }

    #[test]
    fn a_device_that_takes_no_size_reports_the_failure_without_inline_data() {
        assert_eq!(with_largest(Err::<(), u32>), Err(0));
    }
}
