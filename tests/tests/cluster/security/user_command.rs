//! `headwater user --file` edits the users file safely.

use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};

use headwater_tests::kit::cli;

use super::*;

#[test]
fn a_rotation_keeps_permissions_comments_mode_owner_and_links() {
    let files = Files::new();
    let (link, target) = (files.path("users.toml"), files.path("target"));
    fs::remove_file(&link).unwrap();
    files.user(&["ann", "--role", "Writer", "--shards", "a/"]);
    assert_eq!(link.metadata().unwrap().mode() & 0o777, 0o600);

    let before = format!("# billing\n{}", files.read("users.toml"));
    fs::write(&target, &before).unwrap();
    fs::remove_file(&link).and_then(|()| symlink("target", &link)).unwrap();
    fs::set_permissions(&target, fs::Permissions::from_mode(0o640)).unwrap();
    if rustix::process::geteuid().is_root() {
        chown(&target, Some(1), Some(2)).unwrap();
    } else {
        headwater_tests::cluster::report_skipped("only root can give the file another owner");
    }
    let access = || target.metadata().map(|file| (file.mode(), file.uid(), file.gid())).unwrap();
    let (expected, reader) = (access(), fs::File::open(&target).unwrap());

    files.user(&["ann"]);
    let after = files.read("target");
    assert_ne!(after, before);
    assert_eq!(after.split("password").next(), before.split("password").next());
    assert!(link.is_symlink() && access() == expected);
    assert_eq!(std::io::read_to_string(reader).unwrap(), before, "the old file is replaced, not overwritten");
}

#[test]
fn concurrent_edits_all_apply() {
    let files = &Files::new();
    std::thread::scope(|threads| {
        for i in 0..12 {
            threads.spawn(move || files.user(&[&format!("user-{i}"), "--role", "reader"]));
        }
    });
    assert_eq!(files.read("users.toml").parse::<toml::Table>().unwrap().len(), 12);
}

#[test]
fn a_failed_edit_leaves_the_file_alone() {
    let files = Files::new();
    files.add_user("ann", "reader", "");
    for (file, args, expected) in [
        ("users.toml", &["anne"][..], "pass --role"),
        ("users.toml", &["anne", "--remove"], "has no user anne"),
        ("secret", &["ann", "--role", "reader"], "secret: line 1"),
    ] {
        let before = files.read(file);
        let output =
            cli(&[&["user", "--file", files.path(file).to_str().unwrap()], args].concat()).run_blocking();
        let error = &output.stderr;
        assert!(output.code != 0 && output.stdout.is_empty(), "{output:?}");
        assert!(error.contains(expected) && !error.contains(before.trim()), "{error}");
        assert_eq!(files.read(file), before);
    }
    let missing = files.path("missing.toml");
    let output = cli(&["user", "--file", missing.to_str().unwrap(), "ann", "--remove"]).run_blocking();
    assert!(output.stderr.contains("missing.toml does not exist"), "{output:?}");
    assert!(output.code != 0 && !missing.exists());
}
