//! `headwater user`: creates a user, rotates its secret, or removes it.

mod store;

use std::path::{Path, PathBuf};

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::{Args, ValueEnum};
use headwater_protocol::text::Name;
use headwater_security::{NODE, Role, User};
use serde::Serialize;
use serde_json::json;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;

/// A user and its permissions.
#[derive(Args, Debug)]
pub(crate) struct UserArgs {
    /// User name, for the native, PostgreSQL and HTTP endpoints
    name: String,
    /// The user's permissions [default: the current role in --file]
    #[arg(long, ignore_case = true, required_unless_present = "file")]
    role: Option<RoleArg>,
    /// Prefix of the shards that the user can access, without wildcards; repeat it for several, or pass '' for all
    /// [default: the current prefixes in --file, or all]
    #[arg(long, value_name = "PREFIX")]
    shards: Vec<String>,
    /// Users file to create or edit; prints the new secret instead of the entry
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Remove the user from --file
    #[arg(long, requires = "file", conflicts_with_all = ["role", "shards"])]
    remove: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum RoleArg {
    /// Read, watch, list, and view status and metrics
    Reader,
    /// Also run embedded replicas; needs access to all shards
    Replica,
    /// Also write
    Writer,
    /// Also change retention, erase, promote and remove members
    Admin,
}

#[derive(Serialize)]
struct Credentials<'a> {
    name: &'a str,
    secret: &'a str,
    /// The user's table in the users file.
    entry: String,
}

pub(crate) fn run(out: Output, args: UserArgs) -> Result<Exit, Failure> {
    match &args.file {
        Some(path) if args.remove => remove(out, &args.name, path),
        _ => generate(out, &args),
    }
}

fn generate(out: Output, args: &UserArgs) -> Result<Exit, Failure> {
    let name = args.name.as_str();
    if name.is_empty() || name == NODE || name.contains(['\0', ':']) {
        let why = format!("invalid user name: it must not be empty, contain a colon, or be \"{NODE}\"");
        return Err(Failure::Usage(why));
    }
    let secret = &new_secret();
    let (entry, note, text);
    if let Some(path) = &args.file {
        (entry, note) = store::edit(path, |file| {
            let done = if file.get(name).is_some() { "replaced the secret of" } else { "added" };
            let user = args.user(out, file.get(name), secret)?;
            let entry = user.entry(name);
            file.set(name, user);
            Ok((entry, edited(done, name, path)))
        })?;
        text = format!("{secret}\n");
    } else {
        let user = args.user(out, None, secret)?;
        entry = user.entry(name);
        // An appended entry also replaces the permissions, so show them.
        let prefixes =
            Vec::from_iter(user.prefixes().iter().map(|prefix| Name(prefix).to_string())).join(" and ");
        let scope = if prefixes.is_empty() { "all shards".into() } else { format!("prefix {prefixes}") };
        note =
            format!("{} on {scope}; {}'s secret, shown only now: {secret}", user.role().name(), Name(name));
        // The file that this is appended to may lack its final newline.
        text = format!("\n{entry}");
    }
    if out.is_json() {
        out.emit(&Credentials { name, secret, entry }, String::new)?;
    } else {
        eprintln!("{note}");
        out.raw(text.as_bytes())?;
    }
    Ok(Exit::Done)
}

/// A secret of 244 random bits.
pub(crate) fn new_secret() -> String {
    URL_SAFE_NO_PAD.encode([uuid::Uuid::new_v4().into_bytes(), uuid::Uuid::new_v4().into_bytes()].concat())
}

fn remove(out: Output, name: &str, path: &Path) -> Result<Exit, Failure> {
    let why = if path.exists() { format!("has no user {}", Name(name)) } else { "does not exist".into() };
    let unknown = || Failure::Failed(format!("{} {why}", path.display()));
    store::edit(path, |file| file.remove(name).then_some(()).ok_or_else(unknown))?;
    Ok(out.outcome(Exit::Done, &json!({ "name": name, "removed": true }), || edited("removed", name, path)))
}

fn edited(done: &str, name: &str, path: &Path) -> String {
    format!("{done} user {}; copy {} to every node", Name(name), Name(&path.to_string_lossy()))
}

impl UserArgs {
    /// The new entry. Permissions that the flags omit stay as in `current`.
    fn user(&self, out: Output, current: Option<&User>, secret: &str) -> Result<User, Failure> {
        let role = match (self.role, &current) {
            (Some(RoleArg::Reader), _) => Role::Reader,
            (Some(RoleArg::Replica), _) => Role::Replica,
            (Some(RoleArg::Writer), _) => Role::Writer,
            (Some(RoleArg::Admin), _) => Role::Admin,
            (None, Some(current)) => current.role(),
            (None, None) => {
                let name = Name(&self.name);
                return Err(Failure::Usage(format!("the file has no user {name}; pass --role to add one")));
            }
        };
        let mut user = User::new(role, "", secret);
        let prefixes =
            if self.shards.is_empty() { current.map(User::prefixes) } else { Some(&self.shards[..]) };
        if let Some(prefixes) = prefixes {
            user = user.with_prefixes(prefixes).map_err(|why| Failure::Usage(format!("--shards: {why}")))?;
        }
        if role == Role::Replica && user.prefixes() != [""] {
            let why = "the role replica receives all shards; pass --shards '', or use the role reader";
            return Err(Failure::Usage(why.into()));
        }
        user.warnings().for_each(|warning| out.note(format_args!("warning: {warning}")));
        Ok(user)
    }
}
