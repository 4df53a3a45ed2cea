//! Keeps the topics of this crate independent of each other.

use std::fs;
use std::path::Path;

use headwater_tests::kit::files_under;

/// The modules of the crate's root that this source names, other than its own topic and the fixtures.
fn other_topics<'a>(topic: &str, is_top_level: bool, source: &'a str) -> Vec<&'a str> {
    let roots: &[&str] = if is_top_level { &["crate::", "super::"] } else { &["crate::"] };
    let paths = roots.iter().flat_map(|root| source.split(root).skip(1));
    // In an inline module, `super::*` names the file's own items.
    let paths = paths.filter(|path| !path.starts_with('*'));
    let modules = paths.filter_map(|path| path.split(|c: char| !c.is_alphanumeric() && c != '_').next());
    modules.filter(|module| ![topic, "fixtures"].contains(module)).collect()
}

#[test]
fn no_topic_imports_another() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/cluster");
    let mut files = files_under(&root);
    files.retain(|file| file.extension().is_some_and(|found| found == "rs") && !file.ends_with("topics.rs"));
    assert!(files.len() > 100, "{files:?}");
    for file in files {
        let path = file.strip_prefix(&root).unwrap().with_extension("");
        let topic = path.iter().next().unwrap().to_str().unwrap();
        let source = fs::read_to_string(&file).unwrap();
        let others = other_topics(topic, path == Path::new(topic), &source);
        assert!(
            others.is_empty(),
            "{} imports {others:?}; move what topics share to the test kit or to `fixtures`",
            file.display()
        );
    }
}
