//! The shard prefixes that a user is granted: `shards` in the users file.

use headwater_protocol::text::Name;
use serde::{Deserialize, Deserializer, Serialize, de};

/// One prefix, which is empty for all shards, or a list.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(untagged, expecting = "expected a prefix or a list of prefixes, in quotes")]
pub(crate) enum Grant {
    One(String),
    List(Vec<String>),
}

impl Default for Grant {
    fn default() -> Grant {
        Grant::One(String::new())
    }
}

impl Grant {
    pub(crate) fn prefixes(&self) -> &[String] {
        match self {
            Grant::One(prefix) => std::slice::from_ref(prefix),
            Grant::List(prefixes) => prefixes,
        }
    }

    pub(crate) fn is_all(&self) -> bool {
        self.prefixes() == [""]
    }

    pub(crate) fn deserialize_checked<'de, D: Deserializer<'de>>(from: D) -> Result<Grant, D::Error> {
        let grant = Grant::deserialize(from)?;
        grant.check().map_err(de::Error::custom)?;
        Ok(grant)
    }

    pub(crate) fn check(&self) -> Result<(), &'static str> {
        match self.prefixes() {
            [] => Err("the list of prefixes is empty; add one, or remove the user"),
            all @ [_, _, ..] if all.iter().any(String::is_empty) => {
                Err("the empty prefix grants all shards, so it cannot be combined with others")
            }
            _ => Ok(()),
        }
    }

    /// Likely mistakes. They are not errors, because a shard name may contain any character.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.prefixes().iter().filter_map(|prefix| {
            let advice = if prefix.contains('*') || prefix.ends_with('%') {
                "remove the wildcard"
            } else if prefix.contains(',') {
                "for several prefixes, repeat --shards or write a list in the users file"
            } else {
                return None;
            };
            Some(format!("the shard prefix {} is matched literally; {advice}", Name(prefix)))
        })
    }

    /// The prefixes in order, without those that another includes.
    pub(crate) fn disjoint(&self) -> Vec<String> {
        let mut prefixes = self.prefixes().to_vec();
        prefixes.sort();
        prefixes.dedup_by(|later, kept| later.starts_with(kept.as_str()));
        prefixes
    }
}
