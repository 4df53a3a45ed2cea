//! The text of `--version`, such as `0.1.1 (abc1234)`. Internal to Headwater.
//!
//! This is a macro, because a build script that watches git would rebuild its whole package and every dependent after each
//! commit. The macro makes only its caller depend on git's files, so call it only from a program's `main.rs`.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use proc_macro::TokenStream;

/// `git archive` writes its commit into this file of this crate.
const ARCHIVED: &str = "archived-commit";

/// Expands to a `&'static str` with the version and the abbreviated commit. Uncommitted changes are not marked.
///
/// The commit is the first that exists of: the variable `SOURCE_COMMIT`, the commit of a `git archive`, and `HEAD`.
///
/// Given names of the caller's cargo features, as in `version!(s3, verbs)`, it appends the enabled ones. They stay on
/// the same line, because scripts take the version from the second word of the whole output.
/// That form allocates its text and never frees it.
#[proc_macro]
pub fn version(features: TokenStream) -> TokenStream {
    // The caller's directory, as of this compilation. Both crates are in `crates/`.
    let caller = PathBuf::from(env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    let given = env::var("SOURCE_COMMIT").ok().filter(|commit| !commit.is_empty());
    let (commit, inputs) = match given {
        Some(given) => match abbreviate(&given) {
            Some(commit) => (Some(commit), Vec::new()),
            None => panic!("SOURCE_COMMIT must be at least 7 hexadecimal digits, but is {given:?}"),
        },
        None => find_commit(&caller.with_file_name("version")),
    };
    let text = format!("{} ({})", env!("CARGO_PKG_VERSION"), commit.as_deref().unwrap_or("unknown commit"));
    // Cargo recompiles the caller when one of these changes. Unit tests need no current commit.
    let mut tracked = String::from(r#"const _: Option<&str> = option_env!("SOURCE_COMMIT");"#);
    for path in inputs.iter().filter_map(|path| path.to_str()) {
        tracked += &format!("#[cfg(not(test))] const _: &[u8] = include_bytes!({path:?});");
    }
    let value =
        if features.is_empty() { format!("{text:?}") } else { with_features(&text, &features.to_string()) };
    format!("{{ {tracked} {value} }}").parse().expect("the expansion is valid Rust")
}

/// Code that appends the features to `text`. Only the caller's compilation knows which are enabled.
fn with_features(text: &str, features: &str) -> String {
    let names = features.split(',').map(str::trim);
    let names = String::from_iter(names.map(|name| format!("#[cfg(feature = {name:?})] {name:?},")));
    format!(
        r#"let enabled: &[&str] = &[{names}];
        let list = if enabled.is_empty() {{ "none".to_owned() }} else {{ enabled.join(" ") }};
        &*[{text:?}, " features: ", &list].concat().leak()"#
    )
}

/// The commit of the source tree that has this crate in `dir`, and files of which one changes when that commit does.
fn find_commit(dir: &Path) -> (Option<String>, Vec<PathBuf>) {
    if let Some(commit) = fs::read_to_string(dir.join(ARCHIVED)).ok().and_then(|text| abbreviate(&text)) {
        return (Some(commit), vec![dir.join(ARCHIVED)]);
    }
    // A copy of the sources may lie inside an unrelated repository.
    if git(dir, &["ls-files", "--error-unmatch", ARCHIVED]).is_none() {
        return (None, Vec::new());
    }
    // `--git-path` knows which files a linked worktree shares.
    let file = |name: &str| {
        Some(dir.join(git(dir, &["rev-parse", "--git-path", name])?)).filter(|path| path.is_file())
    };
    let branch = git(dir, &["symbolic-ref", "--quiet", "HEAD"]).unwrap_or_else(|| "HEAD".into());
    // A packed branch has no file. The reflog, or else the index, changes when it moves.
    let tip = file(&branch).or_else(|| file("logs/HEAD")).or_else(|| file("index"));
    let commit = git(dir, &["rev-parse", "HEAD"]).and_then(|commit| abbreviate(&commit));
    (commit, file("HEAD").into_iter().chain(tip).collect())
}

fn abbreviate(commit: &str) -> Option<String> {
    let commit = commit.trim();
    commit.get(..7).filter(|_| commit.bytes().all(|digit| digit.is_ascii_hexdigit())).map(str::to_owned)
}

/// The output of a successful git command.
fn git(dir: &Path, args: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    // Hooks set these, possibly relative to another directory.
    git.env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE").env_remove("GIT_WORK_TREE");
    let output = git.current_dir(dir).args(args).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(dir: &Path, line: &str) -> String {
        let line = format!("-c user.name=test -c user.email=test@invalid -c commit.gpgsign=false {line}");
        git(dir, &Vec::from_iter(line.split(' '))).unwrap_or_else(|| panic!("git {line} failed"))
    }

    fn repository() -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(ARCHIVED), "$Format:%H$\n").unwrap();
        fs::write(dir.path().join(".gitattributes"), include_str!("../.gitattributes")).unwrap();
        for line in ["init", "add .", "commit -m first"] {
            run(dir.path(), line);
        }
        dir
    }

    #[test]
    fn each_new_commit_changes_a_tracked_file() {
        let main = repository();
        run(main.path(), "worktree add linked");
        for dir in [main.path().to_owned(), main.path().join("linked")] {
            for preparation in ["status", "pack-refs --all", "checkout --detach"] {
                run(&dir, preparation);
                let (old, inputs) = find_commit(&dir);
                let contents = || Vec::from_iter(inputs.iter().map(|path| fs::read(path).unwrap()));
                let before = contents();
                run(&dir, "commit --allow-empty -m next");
                assert_ne!(contents(), before, "{preparation}");
                let new = find_commit(&dir).0;
                assert_eq!(new.as_deref(), Some(&run(&dir, "rev-parse HEAD")[..7]));
                assert_ne!(new, old);
            }
        }
    }

    #[test]
    fn an_archive_has_its_commit_and_a_plain_copy_has_none() {
        let main = repository();
        let copy = main.path().join("copy");
        fs::create_dir(&copy).unwrap();
        fs::copy(main.path().join(ARCHIVED), copy.join(ARCHIVED)).unwrap();
        assert_eq!(find_commit(&copy).0, None);
        run(main.path(), "archive -o copy/source.tar HEAD");
        assert!(
            Command::new("tar").args(["-xf", "source.tar"]).current_dir(&copy).status().unwrap().success()
        );
        assert_eq!(find_commit(&copy).0.as_deref(), Some(&run(main.path(), "rev-parse HEAD")[..7]));
    }
}
