//! Interprets an input as edits to files that Headwater wrote.

/// Carries out the changes that `edits` stands for. Each names a file, a place in it and a length, and may be followed by bytes of its own.
pub(crate) fn edit(files: &mut [Vec<u8>], mut edits: &[u8]) {
    while let Some((&[how, place_low, place_high, count], rest)) = edits.split_first_chunk() {
        edits = rest;
        let which = usize::from(how >> 4) % files.len();
        let file = &mut files[which];
        if file.is_empty() {
            continue;
        }
        let place = usize::from(u16::from_le_bytes([place_low, place_high])) % file.len();
        let count = usize::from(count).min(file.len() - place);
        let part = &mut file[place..place + count];
        match how & 15 {
            0..8 => {
                // Other bytes.
                let (new, rest) = edits.split_at(count.min(edits.len()));
                part[..new.len()].copy_from_slice(new);
                edits = rest;
            }
            8..11 => file[place] ^= 1 << (count % 8),
            11..13 => part.fill(0),
            13..15 => {
                // What stands elsewhere.
                if let Some((&[from_low, from_high], rest)) = edits.split_first_chunk() {
                    let from = usize::from(u16::from_le_bytes([from_low, from_high])) % file.len();
                    let count = count.min(file.len() - from);
                    file.copy_within(from..from + count, place);
                    edits = rest;
                }
            }
            _ => file.truncate(place),
        }
    }
}
