//! Guides, operations pages and front pages describe the current version and a new cluster. Commit hashes and log
//! formats belong in docs/reference/compatibility.md.

use super::{front_pages, pages, read};

/// Whether `word` looks like an abbreviated or a full commit hash. A number or an English word does not.
fn is_commit_hash(word: &str) -> bool {
    matches!(word.len(), 7..=12 | 40)
        && word.chars().all(|c| c.is_ascii_hexdigit())
        && word.contains(|c: char| c.is_ascii_digit())
        && word.contains(|c: char| c.is_ascii_alphabetic())
}

fn names_a_log_format(first: &str, second: &str) -> bool {
    match (first, second) {
        ("log" | "upgrade", "format" | "formats") => true,
        ("format" | "formats", number) => number.parse::<u8>().is_ok(),
        _ => false,
    }
}

/// The commit hashes and log formats that a page names, in its text, its code or its links.
fn mentions(markdown: &str) -> Vec<String> {
    // The monitoring page must list every metric, and `"format"` is a JSON field of exports and events.
    let text = markdown.to_lowercase().replace("`headwater_log_format`", "").replace("\"format\"", "");
    let words = Vec::from_iter(text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty()));
    let hashes = words.iter().filter(|word| is_commit_hash(word)).map(|word| (*word).to_owned());
    let formats = words.windows(2).filter(|pair| names_a_log_format(pair[0], pair[1]));
    hashes.chain(formats.map(|pair| pair.join(" "))).collect()
}

#[test]
fn no_page_names_a_commit_or_a_log_format() {
    let mut found = Vec::new();
    for page in pages("docs/guides").chain(pages("docs/operations")).chain(front_pages()) {
        for mention in mentions(&read(&page)) {
            found.push(format!("{}: {mention}", page.display()));
        }
    }
    assert!(found.is_empty(), "move these to docs/reference/compatibility.md: {found:#?}");
}

#[test]
fn commits_and_log_formats_are_recognized() {
    assert_eq!(mentions("newer than `be823bd`, see [this](a.md#from-1cc7b16e)"), ["be823bd", "1cc7b16e"]);
    assert_eq!(mentions("Log\nformat, or before format 3"), ["log format", "format 3"]);
    assert_eq!(mentions("`log_format_max`, `headwater upgrade-format`"), ["log format", "upgrade format"]);
    assert_eq!(mentions(r#"1000000 defaced version 0.1.2, the export format of {"format": 2}"#), [""; 0]);
}
