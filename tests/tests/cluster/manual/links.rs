//! Links within the repository. External URLs are not checked.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};

use super::{files, pages, read, root, topics};

fn links(markdown: &str) -> Vec<String> {
    let targets = Parser::new_ext(markdown, Options::ENABLE_TABLES).filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => Some(dest_url.to_string()),
        _ => None,
    });
    targets.filter(|target| !target.contains("://")).collect()
}

/// The anchors that GitHub gives to the headings, and explicit ones.
fn anchors(markdown: &str) -> Vec<String> {
    let (mut anchors, mut heading) = (Vec::new(), String::new());
    for event in Parser::new(markdown) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading.push_str(&text),
            Event::InlineHtml(tag) if tag.starts_with("<a id=") => {
                anchors.extend(tag.split('"').nth(1).map(str::to_owned));
            }
            Event::End(TagEnd::Heading(_)) => {
                heading.retain(|c| c.is_alphanumeric() || " -_".contains(c));
                anchors.push(heading.to_lowercase().replace(' ', "-"));
            }
            _ => {}
        }
    }
    anchors
}

fn resolves(page: &Path, link: &str) -> bool {
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    target.exists() && (anchor.is_empty() || anchors(&read(target)).iter().any(|known| known == anchor))
}

#[test]
fn every_link_resolves() {
    let mut broken = Vec::new();
    let directories = [".", "docs", "benches", "scripts", "client", "client/python"];
    for page in directories.into_iter().flat_map(pages).chain(topics()) {
        let links = links(&read(&page)).into_iter().filter(|link| !resolves(&page, link));
        broken.extend(links.map(|link| format!("{}: {link}", page.display())));
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

#[test]
fn the_index_links_every_page() {
    assert!(links(&read("README.md")).contains(&"docs/README.md".to_owned()));
    let linked = links(&read("docs/README.md"));
    let linked = Vec::from_iter(linked.iter().map(|link| root().join("docs").join(link)));
    assert!(topics().any(|page| page.ends_with("guides/quickstart.md")));
    let missing = Vec::from_iter(topics().filter(|page| !linked.contains(page)));
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn every_alert_has_a_runbook() {
    let alerts = read("deploy/prometheus/alerts.yml");
    let mut runbooks =
        Vec::from_iter(alerts.lines().filter_map(|line| line.trim().strip_prefix("runbook: ")));
    assert_eq!(runbooks.len(), alerts.matches("- alert:").count());
    runbooks.retain(|link| !resolves(&root().join("README.md"), link));
    assert!(runbooks.is_empty(), "{runbooks:#?}");
}

/// Help texts, errors, comments and scripts name pages by their path.
#[test]
fn every_page_that_the_source_names_exists() {
    let mut named = BTreeSet::new();
    let directories = "rw-node ro-node wal rdma timestamp client crates benches scripts deploy";
    for file in directories.split(' ').flat_map(|directory| files(&root().join(directory))) {
        let text = fs::read_to_string(&file).unwrap_or_default();
        let words = text.split(|c: char| !c.is_alphanumeric() && !"/.#-".contains(c));
        let paths = words.filter_map(|word| Some(word[word.find("docs/")?..].trim_end_matches('.')));
        named.extend(paths.filter(|path| path.contains(".md")).map(|path| (path.to_owned(), file.clone())));
    }
    assert!(named.iter().any(|(path, _)| path == "docs/guides/postgres.md"));
    named.retain(|(path, _)| !resolves(&root().join("README.md"), path));
    assert!(named.is_empty(), "{named:#?}");
}
