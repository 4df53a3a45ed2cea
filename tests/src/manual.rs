//! The two manuals whose programs must work: this tree's, and that of the last release.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use pulldown_cmark::{CodeBlockKind, Event, Parser, Tag, TagEnd};
use tempfile::TempDir;

const REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The pages for users and the example programs of the last release, at their paths in the repository.
const RELEASED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/compat/fixtures/manual-db3af3b2.tar.gz");

/// One edition of the manual, with its example programs.
pub enum Manual {
    /// The last release's, unpacked into this directory.
    Released(TempDir),
    /// This tree's.
    Current,
}

impl Manual {
    /// Unpacks the last release's manual.
    pub fn released() -> Manual {
        let dir = tempfile::tempdir().expect("a temporary directory can be created");
        let status = Command::new("tar").args(["-xzf", RELEASED]).current_dir(&dir).status();
        assert!(status.expect("tar is installed").success(), "cannot unpack {RELEASED}");
        Manual::Released(dir)
    }

    /// The editions that a test of `page` must follow: those that have the page, and only the released one if both
    /// show the same code blocks.
    pub fn editions_of(page: &str) -> Vec<Manual> {
        let mut editions = vec![Manual::released(), Manual::Current];
        editions.retain(|manual| manual.path(page).exists());
        editions.dedup_by_key(|manual| blocks(&manual.read(page)));
        assert!(!editions.is_empty(), "no manual has {page}");
        editions
    }

    /// Where this edition has the file with that path in the repository.
    pub fn path(&self, file: impl AsRef<Path>) -> PathBuf {
        match self {
            Manual::Released(dir) => dir.path().join(file),
            Manual::Current => Path::new(REPOSITORY).join(file),
        }
    }

    /// The text of a page.
    pub fn read(&self, page: impl AsRef<Path>) -> String {
        let path = self.path(page);
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
    }

    /// The edition's name, for a test's output.
    pub fn name(&self) -> &'static str {
        match self {
            Manual::Released(_) => "the released manual",
            Manual::Current => "the current manual",
        }
    }
}

/// The language and text of each code block.
pub fn blocks(markdown: &str) -> Vec<(String, String)> {
    let mut blocks = Vec::new();
    let mut open = None;
    for event in Parser::new(markdown) {
        match (event, &mut open) {
            (Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))), _) => {
                open = Some((language.to_string(), String::new()))
            }
            (Event::Start(Tag::CodeBlock(_)), _) => open = Some(Default::default()),
            (Event::Text(text), Some((_, code))) => code.push_str(&text),
            (Event::End(TagEnd::CodeBlock), _) => blocks.extend(open.take()),
            _ => {}
        }
    }
    blocks
}
