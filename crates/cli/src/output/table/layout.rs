//! Chooses the widths of a table's columns. An address or a number is never split.

/// The padding of a column and the gap after it.
const SPACING: usize = 3;
/// Text is wrapped to this width before a column is dropped.
const TEXT_WIDTH: u16 = 20;
/// No column is dropped to keep a longer word on one line.
const WORD_WIDTH_MAX: u16 = 32;
/// Text is never wrapped to less.
const TEXT_WIDTH_MIN: u16 = 8;
/// The largest `u64`, with commas. Longer runs of digits are data.
const NUMBER_WIDTH_MAX: usize = 26;

/// The widths of one column, in descending order.
pub(super) struct Needs {
    /// Nothing wraps.
    full: u16,
    /// Text wraps between words.
    readable: u16,
    /// Words other than addresses and numbers may be split.
    least: u16,
}

impl Needs {
    pub(super) fn numbers(full: u16) -> Needs {
        Needs { full, readable: full, least: full }
    }

    pub(super) fn text(full: u16, cells: impl Iterator<Item = String>) -> Needs {
        let (mut readable, mut least) = (TEXT_WIDTH, TEXT_WIDTH_MIN);
        for cell in cells {
            for word in cell.split(' ') {
                let width = u16::try_from(word.chars().count()).unwrap_or(u16::MAX);
                readable = readable.max(width.min(WORD_WIDTH_MAX));
                if is_address_or_number(word) {
                    least = least.max(width);
                }
            }
        }
        Needs { full, readable: readable.max(least).min(full), least: least.min(full) }
    }
}

fn is_address_or_number(word: &str) -> bool {
    let word = word.trim_matches(['(', ')', ',', ';', ':', '.']);
    match word.rsplit_once(':') {
        Some((host, port)) => {
            port.parse::<u16>().is_ok() && host.chars().all(|c| c.is_alphanumeric() || "-_.:[]%".contains(c))
        }
        None => word.len() <= NUMBER_WIDTH_MAX && word.chars().all(|c| matches!(c, '0'..='9' | ',' | '.')),
    }
}

/// Each column's width, or `None` if it is dropped. The table exceeds `available` only if nothing more can shrink.
pub(super) fn fit(needs: &[Needs], optional: &[usize], available: u16) -> Vec<Option<u16>> {
    let fits = |widths: &[Option<u16>]| {
        // No gap follows the last column.
        widths.iter().flatten().map(|width| usize::from(*width) + SPACING).sum::<usize>()
            <= usize::from(available) + 1
    };
    let mut widths = Vec::from_iter(needs.iter().map(|column| Some(column.readable)));
    for index in optional {
        if !fits(&widths) {
            widths[*index] = None;
        }
    }
    let is_readable = fits(&widths);
    let floor = |index: usize| if is_readable { needs[index].readable } else { needs[index].least };
    for (width, column) in widths.iter_mut().zip(needs) {
        *width = width.and(Some(column.full));
    }
    while !fits(&widths) {
        let shrinkable = widths.iter_mut().enumerate();
        let shrinkable =
            shrinkable.filter_map(|(index, width)| width.as_mut().filter(|width| **width > floor(index)));
        let Some(widest) = shrinkable.max() else { break };
        *widest -= 1;
    }
    widths
}

#[cfg(test)]
mod tests {
    use crate::output::Output;

    #[test]
    fn addresses_and_numbers_stay_whole_at_every_width() {
        let whole = ["[2001:db8::1]:7600", "976.6 KiB", "db1.example.com:7600", "18,446,744,073,709"];
        let error = format!("{}: stopped at LSN {} in /{}", whole[2], whole[3], "Z".repeat(90));
        for width in 1..220 {
            let mut table =
                Output::plain(width).table(["peer", "size", "age", "error"], &["size"]).optional(&["age"]);
            table.add_row([whole[0], whole[1], "1h 2m 3s", &error]);
            let text = table.to_string();
            assert!(whole.iter().all(|value| text.contains(value)), "{text}");
            assert_eq!(text.matches('Z').count(), 90, "{text}");
            assert_eq!(
                (text.contains("1h 2m 3s"), text.ends_with("too narrow for: age")),
                (width >= 78, width < 78)
            );
            assert!(
                text.lines().all(|line| line.chars().count() <= usize::from(width.max(56))),
                "{width}\n{text}"
            );
        }
    }
}
