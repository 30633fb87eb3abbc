//! The policy of a keyspace, and the settings that a single request may change.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::error::{Invalid, quoted};
use super::ids::KeyspaceId;
use super::limits;
use super::log_position::VolumeNumber;

/// What happens when several writes of one key are concurrent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Conflicts {
    /// Only the version with the greatest stamp is kept ("last write wins").
    Lww,
    /// All concurrent versions are kept as siblings, until a write with a context that covers them replaces
    /// them.
    Siblings,
    /// The writes of a key have one order, and each can depend on the one before ("compare and set").
    Cas,
}

impl fmt::Display for Conflicts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Conflicts::Lww => "lww",
            Conflicts::Siblings => "siblings",
            Conflicts::Cas => "cas",
        })
    }
}

impl FromStr for Conflicts {
    type Err = Invalid;
    fn from_str(text: &str) -> Result<Conflicts, Invalid> {
        match text {
            "lww" => Ok(Conflicts::Lww),
            "siblings" => Ok(Conflicts::Siblings),
            "cas" => Ok(Conflicts::Cas),
            other => {
                Err(Invalid::new("conflicts", format!("must be lww, siblings or cas, not {}", quoted(other))))
            }
        }
    }
}

/// When a node's writes reach stable storage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Durability {
    /// Before the writes are acknowledged. Writes that wait at the same time share one sync.
    #[default]
    Always,
    /// Within 200 ms after the write. If the machine loses power, acknowledged writes may be lost.
    Interval,
}

impl fmt::Display for Durability {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Durability::Always => "always",
            Durability::Interval => "interval",
        })
    }
}

impl FromStr for Durability {
    type Err = Invalid;
    fn from_str(text: &str) -> Result<Durability, Invalid> {
        match text {
            "always" => Ok(Durability::Always),
            "interval" => Ok(Durability::Interval),
            other => Err(Invalid::new("durability", format!("must be always or interval, not {other:?}"))),
        }
    }
}

/// How many replicas must answer a request: a number, or a name that depends on the keyspace's `n`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Level {
    /// Exactly this number of replicas.
    Count(u32),
    /// One replica is enough.
    One,
    /// A majority of the replicas: more than half of `n`.
    Quorum,
    /// All `n` replicas.
    All,
}

impl Level {
    /// The number of replicas that this level means in a keyspace with `n` replicas. Returns an error that
    /// names `field` if the number is 0 or greater than `n`.
    pub fn resolve(self, field: &str, n: u8) -> Result<u8, Invalid> {
        match self {
            Level::One => Ok(1),
            Level::Quorum => Ok(n / 2 + 1),
            Level::All => Ok(n),
            Level::Count(0) => Err(Invalid::new(field, "is 0, must be at least 1")),
            Level::Count(count) => match u8::try_from(count) {
                Ok(count) if count <= n => Ok(count),
                _ => Err(Invalid::new(field, format!("is {count}, over the keyspace's n of {n}"))),
            },
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Level::Count(count) => write!(f, "{count}"),
            Level::One => f.write_str("one"),
            Level::Quorum => f.write_str("quorum"),
            Level::All => f.write_str("all"),
        }
    }
}

impl FromStr for Level {
    type Err = Invalid;
    fn from_str(text: &str) -> Result<Level, Invalid> {
        match text.to_ascii_lowercase().as_str() {
            "one" => Ok(Level::One),
            "quorum" => Ok(Level::Quorum),
            "all" => Ok(Level::All),
            number => number.parse().map(Level::Count).map_err(|_| {
                Invalid::new("level", format!("must be a number, one, quorum or all, not {text:?}"))
            }),
        }
    }
}

/// A keyspace with its policy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Keyspace {
    /// The id of the keyspace. It is never used again, not even for a new keyspace with the same name.
    pub id: KeyspaceId,
    /// The name that users give to the keyspace.
    pub name: String,
    /// What happens to concurrent writes. This policy never changes during the life of the keyspace.
    pub conflicts: Conflicts,
    /// The number of replicas of each key. Only a change of the ring gives it another one.
    pub n: u8,
    /// How many replicas must answer a get, unless the request says otherwise.
    pub r: u8,
    /// How many replicas must acknowledge a put, unless the request says otherwise.
    pub w: u8,
    /// Whether fallbacks may take a write in place of home replicas that can't be reached.
    pub sloppy: bool,
    /// How long a version lives, in milliseconds, unless the request says otherwise. `None` means for ever.
    pub ttl_ms: Option<u64>,
}

/// The name of the keyspace with the decisions of transactions. No request can name it, because `@` is not allowed in names.
pub const LEDGER: &str = "@transactions";
/// The names of the keyspaces with the pages of histories begin with this.
pub const VOLUME_PREFIX: &str = "@history-";

/// The names of dropped keyspaces whose records are kept begin with this (`src/ring/kept.rs`).
const KEPT_PREFIX: &str = "@dropped-";

pub fn volume_name(number: VolumeNumber) -> String {
    format!("{VOLUME_PREFIX}{number}")
}

pub fn kept_name(id: KeyspaceId, name: &str) -> String {
    format!("{KEPT_PREFIX}{}-{name}", id.0)
}

pub fn is_kept_name(name: &str) -> bool {
    name.starts_with(KEPT_PREFIX)
}

/// The name with which a keyspace was created. It differs only for a kept one.
pub fn first_name(name: &str) -> &str {
    name.strip_prefix(KEPT_PREFIX).and_then(|rest| rest.split_once('-')).map_or(name, |(_, first)| first)
}

impl Keyspace {
    /// Whether only nodes use it. Lists of keyspaces and backups leave it out.
    pub fn is_internal(&self) -> bool {
        self.is_ledger() || self.is_volume() || self.is_kept()
    }

    /// Whether it was dropped, and its records are kept for restores.
    pub fn is_kept(&self) -> bool {
        is_kept_name(&self.name)
    }

    pub fn is_ledger(&self) -> bool {
        self.name == LEDGER
    }

    pub fn is_volume(&self) -> bool {
        self.name.starts_with(VOLUME_PREFIX)
    }

    /// Checks that the policy is consistent and possible in a cluster with this number of nodes. The error
    /// names the field, the limit and the value.
    pub fn validate(&self, nodes: usize) -> Result<(), Invalid> {
        if !self.is_internal() {
            check_long_name("name", &self.name)?;
        }
        if self.n == 0 {
            return Err(Invalid::new("n", "is 0, must be at least 1"));
        }
        Invalid::check_max("n", self.n.into(), limits::N_MAX.into(), "replicas")?;
        if usize::from(self.n) > nodes {
            return Err(Invalid::new("n", format!("is {}, over the cluster's {nodes} nodes", self.n)));
        }
        Level::Count(self.r.into()).resolve("r", self.n)?;
        Level::Count(self.w.into()).resolve("w", self.n)?;
        if self.ttl_ms == Some(0) {
            return Err(Invalid::new("ttl", "is 0 ms, must be at least 1 ms"));
        }
        self.check_quorum(self.n, self.r, self.w)
    }

    /// Refuses numbers that the conflict policy does not allow.
    pub fn check_quorum(&self, n: u8, r: u8, w: u8) -> Result<(), Invalid> {
        match self.conflicts {
            Conflicts::Lww | Conflicts::Siblings => Ok(()),
            Conflicts::Cas => {
                check_cas_quorum("r", r, n, self.sloppy).and(check_cas_quorum("w", w, n, self.sloppy))
            }
        }
    }
}

/// Refuses anything but a majority of the `n` home replicas. `field` is `r` or `w`.
pub fn check_cas_quorum(field: &str, asked: u8, n: u8, is_sloppy: bool) -> Result<(), Invalid> {
    if is_sloppy {
        return Err(Invalid::new(
            "sloppy",
            "is not possible in a `cas` keyspace, where only home replicas vote",
        ));
    }
    let majority = n / 2 + 1;
    if asked != majority {
        let problem = format!("is {asked}, but a `cas` keyspace always uses a majority: {majority} of {n}");
        return Err(Invalid::new(field, problem));
    }
    Ok(())
}

/// Checks the name of a cluster, node, zone or site: 1 to 64 characters of `a-z A-Z 0-9 . _ -`.
pub fn check_name(field: &str, name: &str) -> Result<(), Invalid> {
    Invalid::check_max(field, name.len(), limits::NAME_BYTES, "bytes")?;
    check_long_name(field, name)
}

/// Checks the name of a keyspace or an index: 1 to 255 of the same characters.
pub fn check_long_name(field: &str, name: &str) -> Result<(), Invalid> {
    if name.is_empty() {
        return Err(Invalid::new(field, "must not be empty"));
    }
    Invalid::check_max(field, name.len(), limits::LONG_NAME_BYTES, "bytes")?;
    match name.chars().find(|c| !(c.is_ascii_alphanumeric() || "._-".contains(*c))) {
        Some(c) => Err(Invalid::new(
            field,
            format!("{name:?} has the character {c:?}; letters, digits, '.', '_' and '-' are allowed"),
        )),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_resolve_within_n() {
        assert_eq!(Level::Quorum.resolve("r", 3), Ok(2));
        assert_eq!(Level::Quorum.resolve("r", 4), Ok(3));
        assert_eq!(Level::Quorum.resolve("r", 1), Ok(1));
        assert_eq!(Level::All.resolve("w", 5), Ok(5));
        assert_eq!(Level::Count(3).resolve("w", 3), Ok(3));
        let e = Level::Count(4).resolve("w", 3).expect_err("over n").to_string();
        assert!(e.contains('w') && e.contains('4') && e.contains('3'), "{e}");
        assert!(Level::Count(0).resolve("r", 3).is_err());
        assert!(Level::Count(300).resolve("r", 3).is_err());
    }

    #[test]
    fn names_are_checked() {
        assert!(check_name("keyspace", "carts.v2_x-1").is_ok());
        assert!(check_name("keyspace", "").is_err());
        assert!(check_name("keyspace", "a b").is_err());
        assert!(check_name("keyspace", &"x".repeat(65)).is_err());
    }
}
