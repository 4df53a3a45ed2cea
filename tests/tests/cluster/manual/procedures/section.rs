//! A section of a page in docs/operations, from which a test takes its commands.

use headwater_tests::manual::blocks;
use pulldown_cmark::{Event, Parser, Tag};

use crate::manual::commands::{examples, inline_code};
use crate::manual::read;

pub(in crate::manual) struct Section {
    pub(super) heading: String,
    /// The text up to the next heading of any level.
    pub(super) markdown: String,
}

impl Section {
    pub(super) fn all(page: &str) -> Vec<Section> {
        Section::all_in(&read(format!("docs/operations/{page}")))
    }

    fn all_in(markdown: &str) -> Vec<Section> {
        let events = Parser::new(markdown).into_offset_iter();
        let headings = events.filter(|(event, _)| matches!(event, Event::Start(Tag::Heading { .. })));
        let bounds = Vec::from_iter(headings.map(|(_, range)| range.start).chain([markdown.len()]));
        Vec::from_iter(bounds.windows(2).map(|bounds| {
            let (heading, text) = markdown[bounds[0]..bounds[1]].split_once('\n').unwrap();
            Section { heading: heading.trim_start_matches(['#', ' ']).into(), markdown: text.into() }
        }))
    }

    pub(in crate::manual) fn new(page: &str, heading: &str) -> Section {
        Section::find(&read(format!("docs/operations/{page}")), heading)
    }

    /// The section with that heading in the text of a page.
    pub(in crate::manual) fn find(markdown: &str, heading: &str) -> Section {
        let found = Section::all_in(markdown).into_iter().find(|section| section.heading == heading);
        found.unwrap_or_else(|| panic!("the page has no section `{heading}`"))
    }

    /// The commands of its shell blocks.
    pub(in crate::manual) fn commands(&self) -> Vec<String> {
        examples(&self.markdown).into_iter().map(|example| example.command).collect()
    }

    /// Its first code block in that language.
    pub(super) fn block(&self, language: &str) -> String {
        blocks(&self.markdown).into_iter().find(|block| block.0 == language).expect(language).1
    }

    /// Returns `code`, which must be a whole command of a shell block, or a whole span of inline code.
    #[track_caller]
    pub(super) fn code<'a>(&self, code: &'a str) -> &'a str {
        let mut all = inline_code(&self.markdown).chain(self.commands());
        assert!(all.any(|found| found == code), "the section `{}` does not have `{code}`", self.heading);
        code
    }
}
