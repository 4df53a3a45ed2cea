//! The checksum of `history.json`. Without it, a flipped bit in an id or an LSN can leave valid JSON.
//!
//! It is the object's last member, and covers the bytes before it. Releases before db3af3b2 wrote none.

use serde::Serialize;
use serde::de::{DeserializeOwned, Error};
use xxhash_rust::xxh3::xxh3_64;

const MEMBER_START: &str = ",\n  \"checksum\": \"";
const OBJECT_END: &str = "\n}";

/// Everything that follows `covered` in the file. Its length is constant.
fn ending(covered: &[u8]) -> String {
    format!("{MEMBER_START}{:016x}\"{OBJECT_END}", xxh3_64(covered))
}

/// Serializes a struct that has at least one field, and adds the checksum.
pub(crate) fn encode(value: &impl Serialize) -> serde_json::Result<Vec<u8>> {
    let json = serde_json::to_string_pretty(value)?;
    let covered = json.strip_suffix(OBJECT_END).ok_or_else(|| Error::custom("expected an object"))?;
    Ok(format!("{covered}{}", ending(covered.as_bytes())).into_bytes())
}

/// Verifies the checksum, if there is one, and parses `json`.
pub(crate) fn decode<T: DeserializeOwned>(json: &[u8]) -> serde_json::Result<T> {
    let (covered, found) = json.split_at(json.len().saturating_sub(ending(&[]).len()));
    if found.starts_with(MEMBER_START.as_bytes()) && found != ending(covered).as_bytes() {
        return Err(Error::custom("checksum mismatch"));
    }
    serde_json::from_slice(json)
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;
    use uuid::Uuid;

    use super::*;

    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    struct Example {
        id: Uuid,
        starts: Vec<u64>,
    }

    fn example() -> Example {
        Example { id: Uuid::from_u128(0x9c35_1c0a), starts: vec![0, 4096] }
    }

    #[test]
    fn no_flipped_bit_changes_the_value() {
        let json = encode(&example()).unwrap();
        assert_eq!(decode::<Example>(&json).unwrap(), example());
        for bit in 0..json.len() * 8 {
            let mut damaged = json.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(decode::<Example>(&damaged).ok().is_none_or(|value| value == example()), "bit {bit}");
        }
    }

    #[test]
    fn readers_and_writers_without_the_checksum_are_compatible() {
        let unchecked = serde_json::to_vec_pretty(&example()).unwrap();
        assert_eq!(decode::<Example>(&unchecked).unwrap(), example());
        assert_eq!(serde_json::from_slice::<Example>(&encode(&example()).unwrap()).unwrap(), example());
    }
}
