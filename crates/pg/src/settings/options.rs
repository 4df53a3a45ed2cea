//! The `options` parameter of the startup message.

use crate::error::{SqlError, sqlstate};

/// Settings as on a server's command line; a backslash keeps a space from ending one.
pub(super) fn parse(text: &str) -> Result<Vec<(String, String)>, SqlError> {
    let mut words = vec![String::new()];
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => words.last_mut().into_iter().for_each(|word| word.extend(characters.next())),
            ' ' => words.push(String::new()),
            other => words.last_mut().into_iter().for_each(|word| word.push(other)),
        }
    }
    let mut words = words.into_iter().filter(|word| !word.is_empty());
    let mut options = Vec::new();
    while let Some(word) = words.next() {
        let option = match word.strip_prefix("--").or_else(|| word.strip_prefix("-c")) {
            Some("") => words.next().unwrap_or_default(),
            Some(option) => option.to_owned(),
            None => word,
        };
        let (name, value) = option.split_once('=').ok_or_else(|| {
            SqlError::new(sqlstate::SYNTAX, format!("options: expected -c name=value, not \"{option}\""))
        })?;
        options.push((name.replace('-', "_"), value.to_owned()));
    }
    Ok(options)
}
