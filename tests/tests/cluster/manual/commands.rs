//! Extracts the commands from a page.

use headwater_tests::manual::blocks;
use pulldown_cmark::{Event, Options, Parser};

pub(super) const PROGRAMS: [&str; 3] = ["headwater", "rw-node", "ro-node"];

/// One command of an `sh` or `console` block.
#[derive(Debug, PartialEq, Default)]
pub(super) struct Example {
    pub(super) command: String,
    /// The lines typed at psql's `=>` prompt.
    pub(super) input: String,
    /// The output that a `console` block shows.
    pub(super) output: Option<String>,
}

/// The words of a command, without leading variable assignments. Quotes are removed.
pub(super) fn words(command: &str) -> Vec<&str> {
    let parts = command.split(['"', '\'']).enumerate();
    let words =
        parts.flat_map(|(i, part)| if i % 2 == 1 { vec![part] } else { part.split_whitespace().collect() });
    words.skip_while(|word| word.contains('=')).collect()
}

pub(super) fn program_of(command: &str) -> &str {
    words(command).first().unwrap_or(&"")
}

pub(super) fn inline_code(markdown: &str) -> impl Iterator<Item = String> {
    Parser::new_ext(markdown, Options::ENABLE_TABLES).filter_map(|event| match event {
        Event::Code(code) => Some(code.to_string()),
        _ => None,
    })
}

/// The commands of all shell blocks, in order.
pub(super) fn examples(markdown: &str) -> Vec<Example> {
    let example = |line: &str, output| Example {
        command: line.split(" # ").next().unwrap().trim().to_owned(),
        output,
        ..Example::default()
    };
    let mut examples = Vec::new();
    for (language, code) in blocks(markdown) {
        for line in code.replace("\\\n", "").lines().filter(|line| !line.is_empty()) {
            match (language.as_str(), line.split_once(' ')) {
                ("sh", Some(("#", _))) => {}
                ("sh", _) => examples.push(example(line, None)),
                ("console", Some(("$", command))) => examples.push(example(command, Some(String::new()))),
                ("console", Some(("=>", input))) => {
                    examples.last_mut().unwrap().input += &format!("{input}\n")
                }
                ("console", _) => {
                    *examples.last_mut().unwrap().output.as_mut().unwrap() += &format!("{line}\n")
                }
                ("text" | "toml" | "yaml" | "json" | "sql" | "python" | "rust,no_run" | "rust", _)
                    if !line.starts_with("headwater ") => {}
                _ => panic!("mark this block as `sh` or `console`, or add its language `{language}`: {line}"),
            }
        }
    }
    examples
}
