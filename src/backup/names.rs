//! The names of a backup's files.
//!
//! A name is parsed into its parts, and each path is written anew from those. So no manifest can name a file outside its backup.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::text::escape::excerpt;
use crate::types::policy::check_long_name;
use crate::types::time::WallMs;

pub const MANIFESTS: &str = "manifests";
pub const CHAINS: &str = "chains";
/// The names of holds begin with this. They lie in the folder of the chains.
pub const HOLD: &str = "hold-";
/// The names of the chains of [`ChainKind::Changes`] begin with this.
const CHANGES: &str = "changes-";

/// The first 128 bits of BLAKE3.
pub fn hash(bytes: &[u8]) -> u128 {
    u128::from_be_bytes(*blake3::hash(bytes).as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

/// How the folder of a chain names its keyspace. A file name has at most 255 bytes, so a long name ends with its hash instead. Such a
/// label is longer than any name that stays whole, so two keyspaces never have the same one.
pub fn label(keyspace: &str) -> String {
    const WHOLE_BYTES: usize = 128;
    if keyspace.len() <= WHOLE_BYTES {
        return keyspace.to_owned();
    }
    format!("{keyspace:.WHOLE_BYTES$}.{:032x}", hash(keyspace.as_bytes()))
}

pub fn check_hash(bytes: &[u8], expected: u128) -> Result<(), String> {
    if hash(bytes) == expected {
        Ok(())
    } else {
        Err("is damaged or cut short: its hash is not the one in its name".into())
    }
}

/// Backups are ordered by their numbers, so a clock that was wrong once does not hide the later ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ManifestName {
    /// Backups that began at the same time have the same number.
    pub number: u32,
    pub ended: WallMs,
    pub hash: u128,
}

/// The folder of a chain.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ChainName {
    /// The number of the backup that began it.
    pub backup: u32,
    pub began: WallMs,
    pub nonce: u32,
    /// The [`label`] of the keyspace.
    pub label: String,
    pub kind: ChainKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChainKind {
    /// The scan and the feed of a keyspace.
    Records,
    /// What one backup has saved of a keyspace's history (`changes.rs`).
    Changes,
}

/// A file in the folder of a chain.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct SegmentName {
    /// Counts from 1. Two commands that extend a chain at the same time use the same numbers.
    pub number: u32,
    pub hash: u128,
}

/// Refuses other spellings of the numbers, because they would lead to another path.
fn spelled<N: ToString>(name: N, text: &str) -> Option<N> {
    (name.to_string() == text).then_some(name)
}

impl ManifestName {
    pub fn parse(text: &str) -> Option<ManifestName> {
        let mut parts = text.strip_suffix(".json")?.split('-');
        let number = parts.next()?.parse().ok()?;
        let ended = WallMs(parts.next()?.parse().ok()?);
        spelled(ManifestName { number, ended, hash: u128::from_str_radix(parts.next()?, 16).ok()? }, text)
    }

    pub fn path(&self) -> String {
        format!("{MANIFESTS}/{self}")
    }
}

impl ChainName {
    pub fn parse(text: &str) -> Option<ChainName> {
        let (kind, rest) = match text.strip_prefix(CHANGES) {
            Some(rest) => (ChainKind::Changes, rest),
            None => (ChainKind::Records, text),
        };
        let mut parts = rest.splitn(4, '-');
        let backup = parts.next()?.parse().ok()?;
        let began = WallMs(parts.next()?.parse().ok()?);
        let nonce = u32::from_str_radix(parts.next()?, 16).ok()?;
        let label = parts.next().filter(|name| check_long_name("keyspace", name).is_ok())?.to_owned();
        spelled(ChainName { backup, began, nonce, label, kind }, text)
    }

    pub fn path(&self) -> String {
        format!("{CHAINS}/{self}")
    }

    pub fn path_of(&self, segment: SegmentName) -> String {
        format!("{CHAINS}/{self}/{segment}")
    }
}

impl SegmentName {
    pub fn parse(text: &str) -> Option<SegmentName> {
        let (number, hash) = text.strip_suffix(".zst")?.split_once('-')?;
        spelled(
            SegmentName { number: number.parse().ok()?, hash: u128::from_str_radix(hash, 16).ok()? },
            text,
        )
    }
}

impl fmt::Display for ManifestName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08}-{}-{:032x}.json", self.number, self.ended.0, self.hash)
    }
}

impl fmt::Display for ChainName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self.kind {
            ChainKind::Records => "",
            ChainKind::Changes => CHANGES,
        };
        write!(f, "{kind}{:08}-{}-{:08x}-{}", self.backup, self.began.0, self.nonce, self.label)
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08}-{:032x}.zst", self.number, self.hash)
    }
}

macro_rules! stored_as_text {
    ($name:ident) => {
        impl TryFrom<String> for $name {
            type Error = String;
            fn try_from(text: String) -> Result<$name, String> {
                $name::parse(&text)
                    .ok_or_else(|| format!("\"{}\" is not a name inside a backup", excerpt(text.as_bytes())))
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> String {
                name.to_string()
            }
        }
    };
}

stored_as_text!(ChainName);
stored_as_text!(SegmentName);

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn no_name_leaves_its_folder(keyspace in "[a./\\\\-]{1,6}") {
            let parsed = ChainName::parse(&format!("00000001-5-0000000a-{keyspace}"));
            prop_assert_eq!(parsed.is_some(), !keyspace.contains(['/', '\\']));
            let segment = SegmentName { number: 1, hash: 2 };
            prop_assert_eq!(SegmentName::parse(&segment.to_string()), Some(segment));
            prop_assert_eq!(SegmentName::parse(&format!("{keyspace}{segment}")), None);
        }
    }
}
