//! How users' text and measured times appear in terminals and logs.
//!
//! Printable text, including quotes, backslashes and non-ASCII letters, is printed verbatim. Characters that could move the cursor, start a
//! line or reorder text are printed as `\n`, `\r`, `\t`, or `\xHH` for each UTF-8 byte. Output for programs, such as JSON, uses the exact text.

use std::fmt::{self, Display, Write};
use std::time::Duration;

/// Whether `c` is a control character (C0, DEL, C1), a line or paragraph separator, or a bidirectional formatting character.
pub fn needs_escape(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Displays a shard, node, user or file name.
///
/// A name that [needs escaping](needs_escape) is printed in the shell's `$'…'` quotes, so pasting it into a command gives the exact name. So is
/// a name that starts with `$'`, which keeps different names distinct.
///
/// ```
/// use headwater_protocol::text::Name;
///
/// assert_eq!(Name("o'brien").to_string(), "o'brien");
/// assert_eq!(Name("two\nlines").to_string(), r"$'two\nlines'");
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Name<'a>(pub &'a str);

impl Display for Name<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.0.contains(needs_escape) && !self.0.starts_with("$'") {
            return f.pad(self.0);
        }
        f.pad(&format!("$'{}'", Message(self.0.replace('\\', r"\\").replace('\'', r"\'"))))
    }
}

/// Displays any text on one line, with the characters that [need it](needs_escape) escaped. Escaping twice changes nothing.
///
/// ```
/// use headwater_protocol::text::Message;
///
/// assert_eq!(Message("\"red\": \x1b[31m\n").to_string(), r#""red": \x1b[31m\n"#);
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Message<T>(pub T);

impl<T: Display> Display for Message<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(Escaper(f), "{}", self.0)
    }
}

/// Rounds a measured time to three significant digits, for display with `{:?}`.
pub fn rounded(time: Duration) -> Duration {
    let Ok(nanos) = u64::try_from(time.as_nanos()) else { return time };
    let step = 10_u64.pow(nanos.max(100).ilog10() - 2);
    Duration::from_nanos(nanos.saturating_add(step / 2) / step * step)
}

struct Escaper<W>(W);

impl<W: Write> Write for Escaper<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        let mut written = 0;
        for (at, found) in text.match_indices(needs_escape) {
            write!(self.0, "{}{}", &text[written..at], found.as_bytes().escape_ascii())?;
            written = at + found.len();
        }
        self.0.write_str(&text[written..])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn printable_text_is_verbatim() {
        for text in ["o'brien", r#"a "b" \n $c"#, "e\u{301}té 表 שלום", "👩\u{200d}🔬", ""] {
            assert_eq!(Name(text).to_string(), text);
            assert_eq!(Message(text).to_string(), text);
        }
    }

    #[test]
    fn other_names_are_quoted_for_the_shell() {
        for (name, printed) in [
            ("it's\t\\", r"$'it\'s\t\\'"),
            ("\0\x1b[2J\x7f\r\n", r"$'\x00\x1b[2J\x7f\r\n'"),
            ("é\u{9b}\u{2028}\u{202e}é", r"$'é\xc2\x9b\xe2\x80\xa8\xe2\x80\xaeé'"),
            (r"$'\n'", r"$'$\'\\n\''"),
        ] {
            assert_eq!(Name(name).to_string(), printed);
            assert_eq!(Message(Name(name)).to_string(), printed);
        }
    }

    #[test]
    fn names_are_padded() {
        assert_eq!(format!("{:3}|{:>6}", Name("a"), Name("\n")), r"a  | $'\n'");
    }
}
