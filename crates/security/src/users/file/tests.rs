use super::*;
use crate::Role;

/// The same two users in each TOML syntax. `ANN` and `BOB` stand for verifiers.
const LAYOUTS: [&str; 3] = [
    "# top\n[ann]\nrole = 'writer'\n# note\npassword = \"ANN\" # rotated yearly\n\n[bob]\nrole = 'Reader'\npassword = 'BOB'\n",
    "# top\nann = { role = 'writer', password = \"ANN\" }\n# note\nbob = { role = 'reader', password = 'BOB' }\n",
    "# top\nann.role = 'writer'\n# note\nann.password = \"ANN\"\nbob.role = 'reader'\nbob.password = 'BOB'\n",
];

fn parse(text: &str) -> UsersFile {
    UsersFile::parse(Path::new("users.toml"), text).unwrap()
}

#[test]
fn an_edit_changes_only_its_user() {
    let [old, new, bob] = ["old", "new", "bob"].map(|secret| User::new(Role::Writer, "", secret));
    let windows = LAYOUTS.map(|layout| format!("{BOM}{}", layout.replace('\n', "\r\n")));
    for layout in LAYOUTS.map(String::from).into_iter().chain(windows) {
        let verifier = |user: &User| String::from(user.password.clone());
        let text = |ann: &User| {
            layout
                .replace("'BOB'", &format!("'{}'", verifier(&bob)))
                .replace("\"ANN\"", &format!("\"{}\"", verifier(ann)))
        };
        let mut file = parse(text(&old).trim_end());
        file.set("ann", new.clone());
        assert_eq!(file.to_string(), text(&new));

        for prefixes in [&["a/".to_owned()][..], &["b/".into(), "a/".into()]] {
            file.set("ann", new.clone().with_prefixes(prefixes).unwrap());
            assert_eq!(parse(&file.to_string()).users["ann"].prefixes(), prefixes);
        }
        file.set("o'brien.jr", new.clone());

        assert!(file.remove("ann") && !file.remove("ann"));
        let left = file.to_string();
        assert!(left.contains("# top") && left.contains("# note"), "{left}");
        assert!(parse(&left).users.keys().eq(["bob", "o'brien.jr"]), "{left}");
    }
}

#[test]
fn the_last_entry_applies_and_an_edit_leaves_no_older_one() {
    let [old, new] =
        [("a/", "old"), ("", "new")].map(|(shards, secret)| User::new(Role::Reader, shards, secret));
    let text = [old.entry("ann"), old.entry("bob"), old.entry("ann"), new.entry("ann")].concat();
    let mut file = parse(&text);
    assert_eq!(file.users["ann"].entry("ann"), new.entry("ann"));
    assert!(file.repeated.iter().eq(["ann"]));

    file.set("ann", new.clone());
    let strict: BTreeMap<String, User> = toml::from_str(&file.to_string()).unwrap();
    assert_eq!(strict["ann"].entry("ann"), new.entry("ann"));

    let mut file = parse(&text);
    file.remove("ann");
    assert_eq!(file.to_string(), old.entry("bob"));
}

#[test]
fn errors_name_the_line_and_no_secret() {
    let user = User::new(Role::Admin, "", "s");
    for (text, line, expected) in [
        ("[ann]\nrole = 'writer'\npassword = '7654321'\n", 3, "headwater user"),
        ("[ann]\r\nrole = 'writer'\r\npassword = 7654321\r\n", 3, "expected a string"),
        ("[ann]\nsecret = '7654321'\n", 2, "unknown field `secret`"),
        ("\nann = '7654321'\n", 2, "expected a table"),
        ("\nSecret for ann: 7654321\n", 2, "expected"),
        ("[ann]\nshards = []\n", 2, "list of prefixes is empty"),
        ("[ann]\nshards = ['a/', '']\n", 2, "grants all shards"),
        ("[ann]\nshards = [7654321]\n", 2, "a list of prefixes"),
        ("[ann]\nrole = 'king'\n", 2, "king"),
        ("\n\n[ann\n", 3, "unclosed table"),
        (&format!("\n{}", user.entry(NODE)), 2, "cluster's own"),
        (&format!("{}[ann]\nrole = 'reader'\n", user.entry("ann")), 4, "missing field `password`"),
    ] {
        let error = UsersFile::parse(Path::new("users.toml"), text).err().unwrap().to_string();
        assert!(error.starts_with(&format!("users.toml: line {line}: ")), "{error}");
        assert!(error.contains(expected) && !error.contains("7654321"), "{error}");
    }
}
