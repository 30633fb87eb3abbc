//! The part of the cluster map that says who may do what: users, their rights, and the hashes of their tokens.
//!
//! This file has the data, and `access_checks.rs` its invariants. `src/security` has the decisions that are made from it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::types::error::Invalid;
use crate::types::ids::{KeyspaceId, TokenId};
use crate::types::limits;
use crate::types::time::WallMs;

/// Users, tokens, and the settings of the cluster that protect it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Access {
    /// The rights of each user, by name.
    pub users: BTreeMap<String, BTreeSet<Right>>,
    /// The tokens of all users.
    pub tokens: BTreeMap<TokenHash, Token>,
    /// The keyspaces whose requests go to the audit log. No entry is [`Audited::Off`].
    pub audited: BTreeMap<KeyspaceId, Audited>,
    /// Whether all nodes have required TLS and logins. Then a node without the cluster key does not serve.
    pub is_locked: bool,
    /// The keys of the tokens that can sign DynamoDB requests. The encoded map has them apart from the other fields.
    #[serde(skip)]
    pub signing_keys: BTreeMap<TokenHash, SigningKey>,
}

/// Something that a user may do. `K` names a keyspace: by id in the map, and by name in requests and answers.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Right<K = KeyspaceId> {
    /// Get, scan and explain.
    Read(Scope<K>),
    /// Put and delete. It does not include reading.
    Write(Scope<K>),
    /// See the state of the cluster, but no keys and no values.
    Monitor,
    /// Everything.
    Admin,
    /// Run Lua scripts, whose interpreter has had memory faults. A script also needs `read` and `write` for its key.
    Scripts,
}

/// The keys for which a right holds.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Scope<K = KeyspaceId> {
    /// `None` means all keyspaces, also future ones.
    pub keyspace: Option<K>,
    /// The beginning of the partition key. Empty means all keys.
    pub prefix: Vec<u8>,
}

impl<K> Right<K> {
    /// The keys for which the right holds, if it is about keys.
    pub fn scope(&self) -> Option<&Scope<K>> {
        match self {
            Right::Read(scope) | Right::Write(scope) => Some(scope),
            Right::Monitor | Right::Admin | Right::Scripts => None,
        }
    }

    /// The word for the right in commands and messages.
    pub fn word(&self) -> &'static str {
        match self {
            Right::Read(_) => "read",
            Right::Write(_) => "write",
            Right::Monitor => "monitor",
            Right::Admin => "admin",
            Right::Scripts => "scripts",
        }
    }

    /// The same right, with its keyspace named in another way.
    pub fn rename<L, E>(&self, rename: impl FnOnce(&K) -> Result<L, E>) -> Result<Right<L>, E> {
        let scope = |scope: &Scope<K>| {
            Ok(Scope {
                keyspace: scope.keyspace.as_ref().map(rename).transpose()?,
                prefix: scope.prefix.clone(),
            })
        };
        Ok(match self {
            Right::Read(of) => Right::Read(scope(of)?),
            Right::Write(of) => Right::Write(scope(of)?),
            Right::Monitor => Right::Monitor,
            Right::Admin => Right::Admin,
            Right::Scripts => Right::Scripts,
        })
    }
}

/// As the command line takes it, for example `read carts:eu/`.
impl fmt::Display for Right<String> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.word())?;
        let Some(Scope { keyspace, prefix }) = self.scope() else { return Ok(()) };
        write!(f, " {}", keyspace.as_deref().unwrap_or("*"))?;
        if prefix.is_empty() { Ok(()) } else { write!(f, ":{}", prefix.escape_ascii()) }
    }
}

/// The blake3 hash of a token. A token has 256 random bits, so a slow hash would add nothing.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenHash(pub [u8; 32]);

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenHash")
    }
}

/// Checks the signatures of one token (`src/net/tls/sigv4.rs`). Unlike the hash it can also make them, so it must not get into an
/// answer, a log or a backup.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SigningKey(pub [u8; 32]);

impl fmt::Debug for SigningKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SigningKey")
    }
}

/// What the cluster knows about a token, besides its hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub id: TokenId,
    pub user: String,
    pub created: WallMs,
    /// The first moment at which the token is refused.
    pub expires: Option<WallMs>,
}

/// Which requests to a keyspace go to the audit log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Audited {
    /// Only those that are refused.
    #[default]
    Off,
    /// Puts and deletes.
    Writes,
    /// Reads too.
    All,
}

impl fmt::Display for Audited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Audited::Off => "off",
            Audited::Writes => "writes",
            Audited::All => "all",
        })
    }
}

impl FromStr for Audited {
    type Err = Invalid;
    fn from_str(text: &str) -> Result<Audited, Invalid> {
        let known =
            [Audited::Off, Audited::Writes, Audited::All].into_iter().find(|one| one.to_string() == text);
        known.ok_or_else(|| Invalid::new("audit", "must be off, writes or all"))
    }
}

impl Access {
    /// Which requests to a keyspace go to the audit log.
    pub fn audited(&self, keyspace: KeyspaceId) -> Audited {
        self.audited.get(&keyspace).copied().unwrap_or_default()
    }

    /// Ends the rights on a keyspace that is dropped.
    pub(super) fn forget(&mut self, keyspace: KeyspaceId) {
        self.audited.remove(&keyspace);
        for rights in self.users.values_mut() {
            rights.retain(|right| right.scope().is_none_or(|scope| scope.keyspace != Some(keyspace)));
        }
    }

    /// Gives the rights on a keyspace, and its audit setting, to the one that replaces it.
    pub(super) fn pass_on(&mut self, old: KeyspaceId, new: KeyspaceId) {
        let audit = self.audited.remove(&old);
        self.audited.extend(audit.map(|audit| (new, audit)));
        let renamed = |id: &KeyspaceId| Ok::<_, std::convert::Infallible>(if *id == old { new } else { *id });
        for rights in self.users.values_mut() {
            *rights = rights.iter().flat_map(|right| right.rename(renamed)).collect();
        }
    }
}

/// Checks the name of a user. It may have `@`, because the certificates of people often name an address.
pub fn check_user_name(name: &str) -> Result<(), Invalid> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "._-@".contains(c);
    if (1..=limits::NAME_BYTES).contains(&name.len()) && name.chars().all(is_allowed) {
        return Ok(());
    }
    let problem = format!("must have 1 to {} letters, digits, '.', '_', '-' and '@'", limits::NAME_BYTES);
    Err(Invalid::new("name", problem))
}
