//! Runs a page's commands in order, and compares their output with the page.

use std::collections::VecDeque;

use headwater_tests::cluster::report_skipped;
use headwater_tests::manual::{Manual, blocks};

use super::commands::{Example, examples, program_of};
use super::terminal::Terminal;

/// Prefixes of the commands that are not run, and why.
const NOT_RUN: &[(&[&str], &str)] = &[
    (
        &[
            "cargo build",
            "cargo install",
            "pip install",
            "pip wheel",
            "export PATH=",
            "scripts/demo",
            "scripts/package",
        ],
        "needs an optimized build",
    ),
    (&["cargo test", "cargo run -p headwater-model", "scripts/test", "scripts/check"], "runs tests itself"),
    (&["scripts/install-deps", "apt install", "systemctl"], "changes the host"),
    (&["python3 client/"], "runs in client/python/tests/test_manual.py"),
    (&["docker", "scripts/soft-roce"], "needs a container runtime or a virtual machine"),
    (&["scripts/bench"], "is a benchmark"),
];

/// The commands of a page that must run.
pub(super) fn runnable(markdown: &str) -> VecDeque<Example> {
    let is_exempt = |command: &str| {
        NOT_RUN.iter().flat_map(|(prefixes, _)| *prefixes).any(|prefix| command.starts_with(prefix))
    };
    examples(markdown).into_iter().filter(|example| !is_exempt(&example.command)).collect()
}

/// Drops blank lines, psql's row count, and what depends on timing: the read path and the digits of a commit time.
fn comparable(output: &str) -> Vec<String> {
    let is_time = |masked: &String| masked.starts_with("0000-00-00T00:00:00.000Z");
    let mask =
        |word: &str| Some(word.replace(char::is_numeric, "0")).filter(is_time).unwrap_or_else(|| word.into());
    let lines = output.lines().map(|line| line.split("served: ").next().unwrap().trim_end());
    lines
        .filter(|line| !["", "(1 row)"].contains(line))
        .map(|line| line.split_inclusive(' ').map(mask).collect())
        .collect()
}

/// Whether `output` is what the page shows. A shown line that ends with ` ...` is abbreviated.
fn matches_shown(output: &str, shown: &str) -> bool {
    let (output, shown) = (comparable(output), comparable(shown));
    output.len() == shown.len()
        && output.iter().zip(&shown).all(|(line, shown)| {
            shown.strip_suffix(" ...").map_or(line == shown, |start| line.starts_with(start))
        })
}

/// The exit code that goes with the output that a page shows.
fn exit_code(shown: &str) -> u8 {
    match shown.split_once(": ") {
        Some(("not written", _)) => 3,
        Some(("headwater", error)) if error.contains("outcome unknown") => 4,
        Some(("headwater", _)) => 1,
        _ => 0,
    }
}

pub(super) struct Page {
    pub(super) terminal: Terminal,
    pub(super) manual: Manual,
    pub(super) markdown: String,
    /// What the last command printed.
    output: String,
    remaining: VecDeque<Example>,
}

impl Page {
    /// For each edition of the page, runs `scenario`, and then the commands that it has not run.
    pub(super) async fn follow(path: &str, scenario: impl AsyncFn(&mut Page)) {
        for manual in Manual::editions_of(path) {
            println!("Following {path} of {}", manual.name());
            let Some(terminal) = Terminal::open().await else {
                return report_skipped("this user cannot create namespaces");
            };
            let markdown = manual.read(path);
            let remaining = runnable(&markdown);
            assert!(!remaining.is_empty(), "{path} has no commands");
            let mut page = Page { terminal, manual, markdown, output: String::new(), remaining };
            scenario(&mut page).await;
            while !page.remaining.is_empty() {
                page.run_next().await;
            }
        }
    }

    /// Runs the commands before the next one that contains `text`.
    pub(super) async fn run_until(&mut self, text: &str) {
        while !self.remaining.front().expect(text).command.contains(text) {
            self.run_next().await;
        }
    }

    /// Leaves out the remaining commands of a test that is skipped.
    pub(super) fn skip_rest(&mut self) {
        self.remaining.clear();
    }

    /// Substitutes text in the remaining commands.
    pub(super) fn replace(&mut self, from: &str, to: &str) {
        self.remaining.iter_mut().for_each(|example| example.command = example.command.replace(from, to));
    }

    /// The page's first code block in that language.
    pub(super) fn block(&self, language: &str) -> String {
        blocks(&self.markdown).into_iter().find(|block| block.0 == language).expect(language).1
    }

    /// Saves the page's first TOML block as `node.toml`.
    pub(super) async fn save_settings(&mut self) {
        let toml = self.block("toml");
        assert_eq!(self.terminal.run("cat >node.toml", &toml).await.0, 0);
    }

    /// Runs the next command, and returns it.
    pub(super) async fn run_next(&mut self) -> String {
        let Example { command, input, output: shown } = self.remaining.pop_front().unwrap();
        println!("$ {command}");
        if program_of(&command).ends_with("-node") {
            self.terminal.start(&[&command]).await;
            return command;
        }
        if command.starts_with("headwater dev") {
            self.terminal.start_dev(&command).await;
            return command;
        }
        let (code, output) = self.terminal.run(&command, &input).await;
        assert_eq!(code, shown.as_deref().map_or(0, exit_code), "{command}\n{output}");
        if let Some(shown) = shown {
            assert!(matches_shown(&output, &shown), "{command}\n{output}\nThe page shows:\n{shown}");
        }
        self.output = output;
        command
    }

    /// Runs the commands up to the next one that contains `text`, and returns what that one printed.
    pub(super) async fn output_of(&mut self, text: &str) -> &str {
        self.run_until(text).await;
        self.run_next().await;
        &self.output
    }
}
