//! Keeps the crate readable in the order that its overview gives.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

type Imports = BTreeMap<String, BTreeSet<String>>;

/// The only modules that may name the history files.
const KNOW_LAYERS: [&str; 6] = ["bounded", "checkpoint", "data_dir", "layers", "scrub", "space"];

/// The text of a file or directory, without tests, comments and re-exports.
fn code(path: &Path) -> String {
    if path.is_dir() {
        return fs::read_dir(path).unwrap().map(|entry| code(&entry.unwrap().path())).collect();
    }
    let text = if path.ends_with("tests.rs") { String::new() } else { fs::read_to_string(path).unwrap() };
    let lines = text.lines().take_while(|line| *line != "#[cfg(test)]").map(str::trim);
    lines.filter(|line| !line.starts_with("//") && !line.starts_with("pub use")).collect()
}

/// The first segment of each path after `crate::`, which may be a list in braces.
fn first_segments(path: &str) -> Vec<&str> {
    let paths = match path.strip_prefix('{') {
        Some(list) => list.split(';').next().unwrap().split(',').collect(),
        None => vec![path],
    };
    paths
        .iter()
        .filter_map(|path| path.trim().split(|c: char| !c.is_alphanumeric() && c != '_').next())
        .collect()
}

/// Each top-level module, and the others that it or its children import.
fn imports() -> Imports {
    let mut imports = Imports::new();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("src")).unwrap() {
        let path = entry.unwrap().path();
        let module = path.file_stem().unwrap().to_str().unwrap();
        let code = code(&path);
        let used = code.split("crate::").skip(1).flat_map(first_segments).filter(|name| *name != module);
        imports.entry(module.into()).or_default().extend(used.map(String::from));
    }
    imports.retain(|module, _| module != "lib");
    for (module, used) in &imports {
        let hidden = used.iter().find(|name| !name.is_empty() && !imports.contains_key(*name));
        assert_eq!(hidden, None, "`{module}` must import this from the module that defines it");
    }
    imports
}

fn reachable<'a>(imports: &'a Imports, from: &'a str) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::from([from]);
    let mut pending = vec![from];
    while let Some(module) = pending.pop() {
        pending.extend(
            imports.get(module).into_iter().flatten().map(String::as_str).filter(|used| found.insert(used)),
        );
    }
    found
}

#[test]
fn the_ring_segments_and_recovery_do_not_name_history_files() {
    let imports = imports();
    let users = imports.iter().filter(|(module, used)| *module == "layers" || used.contains("layers"));
    assert_eq!(Vec::from_iter(users.map(|(module, _)| module)), KNOW_LAYERS);
}

#[test]
fn only_the_parts_of_one_mechanism_import_each_other() {
    let imports = imports();
    let cycles = imports.keys().map(|module| {
        let leads_back = |other: &&str| reachable(&imports, other).contains(module.as_str());
        Vec::from_iter(reachable(&imports, module).into_iter().filter(leads_back)).join(" ")
    });
    let cycles = BTreeSet::from_iter(cycles.filter(|cycle| cycle.contains(' ')));
    assert_eq!(Vec::from_iter(cycles), ["append flush wal", "cow direct segment sentinel"]);
}
