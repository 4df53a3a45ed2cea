//! The users file: parsing, and edits that preserve comments and layout.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use headwater_settings::file::BOM;
use toml_edit::{Document, DocumentMut, Item, Value};

use crate::file::read_text;
use crate::{NODE, Role, SecurityError, User};

const VALID: &str = "every part is valid TOML";

/// The contents of a users file. [`Display`](fmt::Display) gives the text to store.
///
/// The file is TOML with one table per user, except that a table may be repeated. The last one applies, so appending an entry replaces a user.
#[derive(Default)]
pub struct UsersFile {
    /// The text with LF line endings, split before each repeated table so that every part is valid TOML.
    parts: Vec<String>,
    has_bom: bool,
    has_crlf: bool,
    pub(super) users: BTreeMap<String, User>,
    /// The users that had several entries when the file was read.
    pub(super) repeated: BTreeSet<String>,
}

impl UsersFile {
    /// Reads and validates a file.
    pub fn read(path: &Path) -> Result<UsersFile, SecurityError> {
        UsersFile::parse(path, &read_text(path)?)
    }

    fn parse(path: &Path, text: &str) -> Result<UsersFile, SecurityError> {
        let (has_bom, has_crlf) = (text.starts_with(BOM), text.contains("\r\n"));
        let mut file = UsersFile { has_bom, has_crlf, ..UsersFile::default() };
        // Concatenated files may each start with a BOM.
        let text = text.trim_start_matches(BOM).replace(&format!("\n{BOM}"), "\n").replace("\r\n", "\n");
        let mut start = 0;
        while start < text.len() {
            let part = first_part(&text[start..]);
            let invalid =
                |at: usize, why: &str| SecurityError::after(path, &text.as_bytes()[..start + at], why);
            let users: BTreeMap<String, User> = toml::from_str(part).map_err(|error| {
                invalid(error.span().map_or(0, |span| span.start), &without_values(error.message()))
            })?;
            if users.contains_key(NODE) {
                let why =
                    format!("the name \"{NODE}\" is reserved for the cluster's own nodes; rename this user");
                return Err(invalid(entry_offsets(part, NODE).first().copied().unwrap_or(0), &why));
            }
            if let Some((name, _)) =
                users.iter().find(|(_, user)| user.role == Role::Replica && !user.shards.is_all())
            {
                let why = "the role replica receives all shards; remove `shards`, or use the role reader";
                return Err(invalid(entry_offsets(part, name).first().copied().unwrap_or(0), why));
            }
            file.repeated.extend(users.keys().filter(|name| file.users.contains_key(*name)).cloned());
            file.users.extend(users);
            file.parts.push(part.into());
            start += part.len();
        }
        Ok(file)
    }

    /// The entry that applies to `name`.
    pub fn get(&self, name: &str) -> Option<&User> {
        self.users.get(name)
    }

    /// Adds a user, or updates the user's first entry and removes any others. `name` must not be [`NODE`].
    pub fn set(&mut self, name: &str, user: User) {
        let mut is_updated = false;
        for part in &mut self.parts {
            let edited = if is_updated { None } else { updated(part, name, &user) };
            is_updated |= edited.is_some();
            *part = edited.unwrap_or_else(|| without_entry(part, name));
        }
        if !is_updated {
            let separator = if self.parts.is_empty() { "" } else { "\n" };
            self.parts.push(format!("{separator}{}", user.entry(name)));
        }
        self.users.insert(name.into(), user);
    }

    /// Removes every entry of a user, and returns whether there was one. Comment lines stay.
    pub fn remove(&mut self, name: &str) -> bool {
        for part in &mut self.parts {
            *part = without_entry(part, name);
        }
        self.users.remove(name).is_some()
    }
}

impl fmt::Display for UsersFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.has_bom { BOM } else { "" })?;
        let ending = if self.has_crlf { "\r\n" } else { "\n" };
        self.parts.iter().flat_map(|part| part.lines()).try_for_each(|line| write!(f, "{line}{ending}"))
    }
}

/// `text` up to the first table header that TOML rejects. A header that is merely repeated is valid at the start of the next part.
fn first_part(text: &str) -> &str {
    let split = || {
        let error_at = Document::parse(text).err()?.span()?.start;
        let (part, rest) = text.split_at(text.get(..error_at)?.rfind('\n')? + 1);
        rest.trim_start().starts_with('[').then_some(part)
    };
    split().unwrap_or(text)
}

/// serde quotes a misplaced value, which may be a secret.
fn without_values(message: &str) -> String {
    match message.rsplit_once(", expected ") {
        Some((found, expected)) if found.starts_with("invalid") => format!("expected {expected}"),
        _ => message.trim().replace('\n', ": "),
    }
}

/// Offsets that fall on every line of a user's entry, except on comment lines.
fn entry_offsets(part: &str, name: &str) -> Vec<usize> {
    match Document::parse(part).expect(VALID).get(name) {
        Some(Item::Table(table)) => {
            let values = table.iter().filter_map(|(_, value)| value.span()).flatten();
            table.span().map(|header| header.start).into_iter().chain(values).collect()
        }
        inline => inline.and_then(Item::span).into_iter().flatten().collect(),
    }
}

fn without_entry(part: &str, name: &str) -> String {
    let (offsets, mut span) = (entry_offsets(part, name), 0..0);
    let others = part.split_inclusive('\n').filter(|line| {
        span = span.end..span.end + line.len();
        !offsets.iter().any(|offset| span.contains(offset))
    });
    others.collect()
}

/// `part` with new values in a user's table; none if it has no such table.
fn updated(part: &str, name: &str, user: &User) -> Option<String> {
    let mut document: DocumentMut = part.parse().expect(VALID);
    let table = document.as_table_mut().get_mut(name)?.as_table_like_mut()?;
    let (role, password) = ([user.role().name().to_owned()], [String::from(user.password.clone())]);
    for (key, texts) in [("role", &role[..]), ("shards", user.prefixes()), ("password", &password)] {
        let mut new = if let [text] = texts { Value::from(text) } else { Value::from_iter(texts) };
        match table.get_mut(key).and_then(Item::as_value_mut) {
            Some(old) if strings(old) != texts => {
                *new.decor_mut() = old.decor().clone();
                *old = new;
            }
            None if texts != [""] => drop(table.insert(key, Item::Value(new))),
            _ => {}
        }
    }
    Some(document.to_string())
}

/// A string, or those in an array.
fn strings(value: &Value) -> Vec<&str> {
    value.as_array().into_iter().flatten().chain([value]).filter_map(Value::as_str).collect()
}

#[cfg(test)]
mod tests;
