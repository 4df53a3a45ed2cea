//! Standard output and standard error. Everything but JSON and [`Output::raw`] is escaped here, by the rule of [`headwater_protocol::text`].

mod table;

use std::fmt::Display;
use std::io::{self, IsTerminal, Write};
use std::os::fd::AsFd;
use std::time::Duration;

use comfy_table::{Cell, Color};
use headwater_protocol::text::{Message, needs_escape};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use serde::Serialize;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

pub(crate) use self::table::Table;
use crate::exit::Exit;
use crate::failure::Failure;

/// Prints a command's result as text or as JSON.
///
/// With JSON, standard output holds one document a line and nothing else.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    json: bool,
    colour: bool,
    /// Overrides the width of the terminal.
    width: Option<u16>,
}

/// The sequences with which a table starts and ends the colours of [`Output::verdict`].
const COLOURS: [&str; 4] = ["\x1b[38;5;9m", "\x1b[38;5;10m", "\x1b[38;5;11m", "\x1b[39m"];

/// The result of a check.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Verdict {
    /// Healthy.
    Ok,
    /// Working, but needs attention.
    Warn,
    /// Failed.
    Fail,
}

impl Output {
    /// Uses colour on a terminal, unless `NO_COLOR` is set.
    pub(crate) fn new(json: bool) -> Output {
        let refused = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        Output { json, colour: !refused && io::stdout().is_terminal(), width: None }
    }

    /// Text without colour, for a terminal of this width.
    #[cfg(test)]
    pub(crate) fn plain(width: u16) -> Output {
        Output { json: false, colour: false, width: Some(width) }
    }

    /// Whether JSON is wanted.
    pub(crate) fn is_json(self) -> bool {
        self.json
    }

    /// Clears the screen if text is being printed to a terminal.
    pub(crate) fn clear_screen(self) -> Result<(), Failure> {
        if !self.json && io::stdout().is_terminal() { self.raw(b"\x1b[H\x1b[2J") } else { Ok(()) }
    }

    /// Escapes everything but line breaks and table colours.
    fn escape(self, text: &str) -> String {
        let mut escaped = String::with_capacity(text.len());
        for (at, c) in text.char_indices() {
            let is_colour = || self.colour && COLOURS.iter().any(|colour| text[at..].starts_with(colour));
            if !needs_escape(c) || c == '\n' || is_colour() {
                escaped.push(c);
            } else {
                escaped.push_str(&Message(c).to_string());
            }
        }
        escaped
    }

    /// Prints `value` as one line of JSON, or else the text from `people`.
    pub(crate) fn emit(self, value: &impl Serialize, people: impl FnOnce() -> String) -> Result<(), Failure> {
        let mut text = if self.json {
            serde_json::to_string(value).map_err(|e| Failure::Failed(format!("cannot write JSON: {e}")))?
        } else {
            self.escape(&people())
        };
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        self.raw(text.as_bytes())
    }

    /// Prints the result of a write or a check. The exit code reports that result even if printing fails.
    pub(crate) fn outcome(self, exit: Exit, value: &impl Serialize, people: impl FnOnce() -> String) -> Exit {
        match self.emit(value, people) {
            Err(Failure::Output(error)) if error.kind() == io::ErrorKind::BrokenPipe => {}
            Err(failure) => self.note(failure),
            Ok(()) => {}
        }
        exit
    }

    /// Writes bytes as they are.
    pub(crate) fn raw(self, bytes: &[u8]) -> Result<(), Failure> {
        let mut out = io::stdout().lock();
        out.write_all(bytes).and_then(|()| out.flush()).map_err(Failure::Output)
    }

    /// Waits until the reader closes standard output. Never returns for a regular file.
    pub(crate) async fn abandoned(self) {
        let _ = tokio::task::spawn_blocking(|| wait_for_hang_up(io::stdout())).await;
    }

    /// Reports a failure: as text on standard error, or as JSON on standard output.
    pub(crate) fn failure(self, failure: &Failure) {
        if !self.json || self.emit(&json!({ "error": failure.json() }), String::new).is_err() {
            match failure {
                Failure::Launch(error) => error.to_string().lines().for_each(|line| self.note(line)),
                _ => self.note(failure),
            }
        }
    }

    /// Prints `value` as one line of JSON on standard error, or else `text` as a note.
    pub(crate) fn diagnostic(self, value: &Value, text: impl Display) {
        if self.json {
            let _ = io::stderr().write_all(format!("{value}\n").as_bytes());
        } else {
            self.note(text);
        }
    }

    /// Prints one line on standard error, ignoring write errors.
    pub(crate) fn note(self, what: impl Display) {
        let _ = writeln!(io::stderr(), "headwater: {}", Message(what));
    }

    /// A table with that header. Columns whose name is in `numbers` are right-aligned and never wrap.
    pub(crate) fn table<const N: usize>(self, header: [&str; N], numbers: &[&str]) -> Table {
        Table::new(&header, numbers, self)
    }

    /// A cell in the colour of `verdict`, if colour is enabled.
    pub(crate) fn verdict(self, verdict: Verdict, text: impl ToString) -> Cell {
        let colour = match verdict {
            Verdict::Ok => Color::Green,
            Verdict::Warn => Color::Yellow,
            Verdict::Fail => Color::Red,
        };
        let cell = Cell::new(Message(text.to_string()));
        if self.colour { cell.fg(colour) } else { cell }
    }

    /// A bar for work of `steps` steps. It shows itself to people on a terminal, once the work takes over a second.
    pub(crate) fn progress(self, what: &'static str, steps: u64) -> Progress {
        let bar = ProgressBar::with_draw_target(Some(steps), ProgressDrawTarget::hidden());
        let template = "{prefix} [{bar:30}] {human_pos}/{human_len} {msg}";
        bar.set_style(ProgressStyle::with_template(template).expect("the template is a constant"));
        bar.set_prefix(what);
        let shown = !self.json && io::stderr().is_terminal();
        let appear = shown.then(|| {
            let bar = bar.clone();
            tokio::spawn(async move {
                tokio::time::sleep(Duration::from_secs(1)).await;
                bar.set_draw_target(ProgressDrawTarget::stderr());
            })
        });
        Progress { bar, appear }
    }
}

fn wait_for_hang_up(of: impl AsFd) {
    // `poll` reports a hang-up even if no event is requested.
    while poll(&mut [PollFd::new(&of, PollFlags::empty())], None) == Err(Errno::INTR) {}
}

/// A progress bar that is gone when its owner is.
pub(crate) struct Progress {
    bar: ProgressBar,
    appear: Option<JoinHandle<()>>,
}

impl Progress {
    /// `steps` more are done.
    pub(crate) fn step(&self, steps: u64) {
        self.bar.inc(steps);
    }

    /// How far it is, of how much.
    pub(crate) fn set_of(&self, steps: u64, of: u64) {
        self.bar.set_length(of);
        self.bar.set_position(steps);
    }

    /// How far it is, and what there is to say beside the bar.
    pub(crate) fn set(&self, steps: u64, text: String) {
        self.bar.set_position(steps);
        self.bar.set_message(text);
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if let Some(appear) = self.appear.take() {
            appear.abort();
        }
        self.bar.finish_and_clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_line_breaks_and_table_colours_reach_the_terminal() {
        let (plain, coloured) = (Output::plain(80), Output { colour: true, ..Output::plain(80) });
        assert_eq!(coloured.escape("a\x1b[2J\r\n"), "a\\x1b[2J\\r\n");
        assert_eq!(plain.escape("\x1b[39m"), r"\x1b[39m");

        let mut table = coloured.table(["name", "state"], &[]);
        for verdict in [Verdict::Ok, Verdict::Warn, Verdict::Fail] {
            table.add_row(["a\nb".into(), coloured.verdict(verdict, "a\nb")]);
        }
        let table = table.to_string();
        assert_eq!(table.matches(r"a\nb").count(), 6, "{table}");
        // The table library also honours NO_COLOR.
        if std::env::var_os("NO_COLOR").is_none() {
            assert!(COLOURS.iter().all(|colour| table.contains(colour)), "{table:?}");
            assert_eq!(coloured.escape(&table), table);
        }
    }

    #[test]
    fn a_pipe_without_a_reader_is_seen_though_nothing_is_written() {
        let (reader, writer) = io::pipe().unwrap();
        let waiting = std::thread::spawn(|| wait_for_hang_up(writer));
        assert!(!waiting.is_finished());
        drop(reader);
        waiting.join().unwrap();
    }
}
