//! The manual agrees with the tree and with the programs.

mod builds;
mod client_readme;
mod commands;
mod deploy;
mod dev;
mod examples;
mod failover;
mod links;
mod log_lines;
mod new_cluster;
mod page;
mod procedures;
mod reference;
mod released_rust;
mod syntax;
mod terminal;

use std::fs;
use std::path::{Path, PathBuf};

use headwater_tests::manual::Manual;

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn pages(directory: impl AsRef<Path>) -> impl Iterator<Item = PathBuf> {
    let files = fs::read_dir(root().join(directory)).unwrap().map(|entry| entry.unwrap().path());
    files.filter(|path| path.extension().is_some_and(|extension| extension == "md"))
}

/// All files at or below `path`, except those of tests.
fn files(path: &Path) -> Vec<PathBuf> {
    if !path.is_dir() {
        return vec![path.to_owned()];
    }
    let children = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    children.filter(|child| child.file_stem().unwrap() != "tests").flat_map(|child| files(&child)).collect()
}

/// The pages in the directories under `docs`.
fn topics() -> impl Iterator<Item = PathBuf> {
    let directories = fs::read_dir(root().join("docs")).unwrap().map(|entry| entry.unwrap().path());
    directories.filter(|path| path.is_dir()).flat_map(pages)
}

/// The pages for users that are not under `docs`.
fn front_pages() -> [PathBuf; 4] {
    ["README.md", "SECURITY.md", "client/README.md", "client/python/README.md"].map(|page| root().join(page))
}

/// The front pages and all pages under `docs`.
fn manual() -> impl Iterator<Item = PathBuf> {
    topics().chain(pages("docs")).chain(front_pages())
}

/// All pages of the released manual.
fn released_pages(released: &Manual) -> impl Iterator<Item = PathBuf> {
    let files = files(&released.path("")).into_iter();
    files.filter(|path| path.extension().is_some_and(|extension| extension == "md"))
}

/// Reads a file, relative to the repository.
fn read(path: impl AsRef<Path>) -> String {
    let path = root().join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}
