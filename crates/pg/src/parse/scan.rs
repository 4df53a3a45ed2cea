//! Finds the ends of statements, string literals and comments, without allocating.
//!
//! The tokenizer cannot do this: it takes a hundred times its input's memory, and cannot be suspended.

use memchr::memchr2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Part {
    /// Input for the tokenizer. It includes prefixed and dollar-quoted strings, and anything unterminated.
    Code,
    /// Code that ends with the statement's semicolon.
    End,
    /// A string in single quotes, without a prefix.
    Literal,
    Comment,
}

/// The size of the first statement of a text.
#[derive(Clone, Copy, Default)]
pub(super) struct Extent {
    pub(super) bytes: usize,
    /// An upper bound on its tokens, including spaces. It holds even where the tokenizer would end a string or
    /// a comment elsewhere, since it counts every possible token in what the tokenizer is given.
    pub(super) tokens: usize,
    /// Whether it ends with a semicolon.
    pub(super) is_terminated: bool,
}

impl Extent {
    pub(super) fn of(text: &[u8]) -> Extent {
        let mut extent = Extent::default();
        while extent.bytes < text.len() && !extent.is_terminated {
            let rest = &text[extent.bytes..];
            let (part, length) = first_part(rest);
            extent.tokens +=
                if matches!(part, Part::Code | Part::End) { token_bound(&rest[..length]) } else { 1 };
            extent.bytes += length;
            extent.is_terminated = part == Part::End;
        }
        extent
    }
}

/// Counts each run of letters and digits once, and every other character.
fn token_bound(code: &[u8]) -> usize {
    let (mut count, mut in_word, mut in_number, mut after_digit) = (0, false, false, false);
    for byte in code {
        // A number ends at a letter, or after the suffix `L`: `1e1L1e1L` is two tokens.
        let is_suffix = after_digit && *byte == b'L';
        after_digit = byte.is_ascii_digit();
        if is_suffix || !(in_word && byte.is_ascii_alphanumeric() || in_number && after_digit) {
            count += 1;
            (in_word, in_number) = (!is_suffix && byte.is_ascii_alphabetic(), after_digit);
        }
    }
    count
}

/// The kind and length of the part with which `text` starts.
pub(super) fn first_part(text: &[u8]) -> (Part, usize) {
    let (part, length) = match text {
        [b'\'', ..] => (Part::Literal, quoted(text, 0, false)),
        [b'/', b'*', ..] => (Part::Comment, block_comment(text)),
        [b'-', b'-', ..] => (Part::Comment, Some(run(text, |byte| !matches!(byte, b'\n' | b'\r')))),
        _ => return code(text),
    };
    length.map_or((Part::Code, text.len()), |length| (part, length))
}

fn code(text: &[u8]) -> (Part, usize) {
    let mut at = 0;
    loop {
        let rest = &text[at..];
        let length = match rest {
            [] | [b'\'', ..] | [b'/', b'*', ..] | [b'-', b'-', ..] => return (Part::Code, at),
            [b';', ..] => return (Part::End, at + 1),
            [b'"', ..] => quoted(rest, 0, false),
            [b'e' | b'E', b'\'', ..] => quoted(rest, 1, true),
            [b'b' | b'B' | b'n' | b'N' | b'x' | b'X', b'\'', ..] => quoted(rest, 1, false),
            [b'u' | b'U', b'&', b'\'', ..] => quoted(rest, 2, false),
            [b'$', ..] => dollar(rest),
            [first, ..] if is_word(*first) && !first.is_ascii_digit() => {
                Some(run(rest, |byte| is_word(byte) || byte == b'$'))
            }
            _ => Some(1),
        };
        at += length.unwrap_or(rest.len());
    }
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || !byte.is_ascii()
}

/// The number of leading bytes that pass `test`.
fn run(text: &[u8], test: impl Fn(u8) -> bool) -> usize {
    text.iter().position(|byte| !test(*byte)).unwrap_or(text.len())
}

/// The length up to the quote that closes the one at `open`.
fn quoted(text: &[u8], open: usize, has_escapes: bool) -> Option<usize> {
    let (quote, mut at) = (text[open], open + 1);
    loop {
        at += memchr2(quote, if has_escapes { b'\\' } else { quote }, text.get(at..)?)?;
        if text[at] == quote && text.get(at + 1) != Some(&quote) {
            return Some(at + 1);
        }
        at += 2;
    }
}

/// The length of a parameter or of a dollar-quoted string.
fn dollar(text: &[u8]) -> Option<usize> {
    let end = 1 + run(&text[1..], is_word);
    if text.get(end) != Some(&b'$') {
        return Some(end);
    }
    let (tag, body) = text.split_at(end + 1);
    // A tag has no `$` inside, so the comparisons do not overlap.
    let closes = |window: &[u8]| window.iter().zip(tag).all(|(a, b)| a == b);
    body.windows(tag.len()).position(closes).map(|length| length + 2 * tag.len())
}

fn block_comment(text: &[u8]) -> Option<usize> {
    let (mut depth, mut at) = (1, 2);
    while depth > 0 {
        (depth, at) = match text.get(at..at + 2)? {
            b"/*" => (depth + 1, at + 2),
            b"*/" => (depth - 1, at + 2),
            _ => (depth, at + 1),
        };
    }
    Some(at)
}
