//! The names that a listing, a prefix watch or a feed covers.

use headwater_protocol::Error;
use headwater_security::Principal;

/// A requested prefix. Authorization narrows it to the parts that the user can access.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Prefix {
    /// At least one prefix. They are sorted and disjoint, so their names follow each other in order.
    parts: Vec<String>,
}

impl<T: Into<String>> From<T> for Prefix {
    fn from(prefix: T) -> Prefix {
        Prefix { parts: vec![prefix.into()] }
    }
}

impl Prefix {
    pub(crate) fn parts(&self) -> &[String] {
        &self.parts
    }

    /// Whether it covers some name with the prefix `other`.
    pub(crate) fn overlaps(&self, other: &str) -> bool {
        self.parts.iter().any(|part| part.starts_with(other) || other.starts_with(part))
    }

    pub(crate) fn narrow(&mut self, user: &Principal) -> Result<(), Error> {
        self.parts = self.parts.iter().map(|part| user.narrow(part)).collect::<Result<Vec<_>, _>>()?.concat();
        Ok(())
    }
}
