//! Decides who a caller is, and what it may do.
//!
//! Rules:
//! 1. A [`Caller`] has only what was shown, not who that is. Each request is judged by the current cluster map, so a revoked
//!    token or right also ends on a connection or stream that is open.
//! 2. A token counts before a certificate, because a proxy with one certificate may pass on the calls of many users.
//! 3. A login that is not valid is refused, also where no login is needed. A program then fails before logins are required.
//! 4. Without a login, a caller may do all but manage users, unless the node requires logins.
//! 5. A refusal is the same whether a keyspace exists or not.

use std::collections::BTreeSet;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;

use super::token;
use crate::ring::access::{Access, Right, Scope, Token, TokenHash};
use crate::types::ids::{KeyId, KeyspaceId};
use crate::types::time::WallMs;

/// What a node demands of connections and callers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Mode {
    /// The node has no cluster key. It speaks no TLS, and ignores tokens.
    #[default]
    Off,
    /// TLS and logins work, but are not needed. This is the step between the two other modes.
    Optional,
    /// Only health checks work without a login.
    Required,
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Mode::Off => "off",
            Mode::Optional => "optional",
            Mode::Required => "required",
        })
    }
}

impl FromStr for Mode {
    type Err = String;
    fn from_str(text: &str) -> Result<Mode, String> {
        let known =
            [Mode::Off, Mode::Optional, Mode::Required].into_iter().find(|mode| mode.to_string() == text);
        known.ok_or_else(|| format!("must be \"required\", \"optional\" or \"off\", not {text:?}"))
    }
}

/// How the bytes of a connection travel.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// In plain text, which the port allows.
    Plain,
    /// In plain text, although the port requires TLS. The connection is served only to tell its client so.
    Forbidden,
    /// Encrypted.
    Tls,
}

/// What a caller has shown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Credential {
    /// Nothing.
    None,
    /// Something with the form of a token.
    Token(TokenHash),
    /// A header `authorization` that has no token.
    Malformed,
    /// A verified certificate of `security.client_ca_file`, with its common name.
    Certificate(Arc<str>),
    /// A cluster key that the node accepts. The connection is closed when the node drops that key.
    ClusterKey(KeyId),
}

/// Where a request comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    pub address: SocketAddr,
    /// The client that a load balancer at `address` has named. It is not verified (`src/net/balancer.rs`).
    pub behind_balancer: Option<IpAddr>,
    pub transport: Transport,
    pub credential: Credential,
}

impl Caller {
    /// The other end of a connection without TLS.
    pub fn plain(address: SocketAddr) -> Caller {
        Caller { address, behind_balancer: None, transport: Transport::Plain, credential: Credential::None }
    }

    /// The caller of a request on this connection, which has this header `authorization`.
    pub fn with_header(&self, header: Option<&[u8]>) -> Caller {
        let credential = match header {
            Some(header) => token::of_header(header).map_or(Credential::Malformed, Credential::Token),
            None => self.credential.clone(),
        };
        Caller { credential, ..*self }
    }
}

/// Why a caller is not logged in. Each text says what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NoLogin {
    #[error(
        "this node requires TLS, but the connection is in plain text: give the cluster's ca.pem (--ca-file, or \
         QUORAL_CA_FILE; for curl https:// and --cacert) and a token"
    )]
    PlainText,
    #[error(
        "this node requires a login: give a token (QUORAL_TOKEN, --token-file, or the header `authorization: Bearer \
         TOKEN`), or the cluster key (--key-file)"
    )]
    Missing,
    #[error(
        "the header `authorization` must be `Bearer TOKEN`, with the whole token, which begins with qrl_"
    )]
    Malformed,
    #[error(
        "the token is unknown: it was revoked, or belongs to another cluster. `quoral user token add` makes a new one"
    )]
    UnknownToken,
    #[error("the token of user {user:?} has expired at {}: `quoral user token add` makes a new one", .at.utc())]
    Expired { user: String, at: WallMs },
    #[error(
        "the certificate names the user {0:?}, who does not exist: `quoral user add --no-token` adds one"
    )]
    UnknownUser(Arc<str>),
    #[error(
        "the access key is not the id of a token for DynamoDB clients: `quoral user token add USER --dynamodb` makes one"
    )]
    UnknownAccessKey,
    #[error("the signature is not valid: {0}")]
    BadSignature(&'static str),
}

/// Who a caller is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Identity<'a> {
    /// A caller without a login, on a node that does not require one.
    Anonymous,
    KeyHolder(KeyId),
    /// `token` is `None` for a login by certificate.
    User {
        name: &'a str,
        rights: &'a BTreeSet<Right>,
        token: Option<&'a Token>,
    },
}

/// Finds out who a caller is. `now` is called only for a token that expires.
pub fn identify<'a>(
    access: &'a Access,
    mode: Mode,
    caller: &Caller,
    now: impl FnOnce() -> WallMs,
) -> Result<Identity<'a>, NoLogin> {
    let user = |name: &str, token| {
        access.users.get_key_value(name).map(|(name, rights)| Identity::User { name, rights, token })
    };
    match (mode, &caller.credential) {
        _ if caller.transport == Transport::Forbidden => Err(NoLogin::PlainText),
        (Mode::Off, _) | (Mode::Optional, Credential::None) => Ok(Identity::Anonymous),
        (Mode::Required, Credential::None) => Err(NoLogin::Missing),
        (_, Credential::Malformed) => Err(NoLogin::Malformed),
        (_, Credential::ClusterKey(key)) => Ok(Identity::KeyHolder(*key)),
        (_, Credential::Certificate(name)) => {
            user(name, None).ok_or_else(|| NoLogin::UnknownUser(name.clone()))
        }
        (_, Credential::Token(hash)) => {
            let token = access.tokens.get(hash).ok_or(NoLogin::UnknownToken)?;
            match token.expires.filter(|at| *at <= now()) {
                Some(at) => Err(NoLogin::Expired { user: token.user.clone(), at }),
                None => user(&token.user, Some(token)).ok_or(NoLogin::UnknownToken),
            }
        }
    }
}

/// The keys that a request touches.
#[derive(Debug, Clone, Copy)]
pub struct Target<'a> {
    /// `None` if there is no keyspace of the name in the request.
    pub keyspace: Option<KeyspaceId>,
    /// Empty for all keys of the keyspace, which only a right without a prefix covers.
    pub partition_key: &'a [u8],
}

/// What a request needs.
#[derive(Debug, Clone, Copy)]
pub enum Need<'a> {
    Read(Target<'a>),
    Write(Target<'a>),
    /// Any right on this keyspace, to learn that it exists.
    Know(KeyspaceId),
    Monitor,
    Scripts,
    Admin,
    /// The right `admin`, and a login.
    ManageUsers,
}

impl Scope {
    fn covers(&self, target: Target<'_>) -> bool {
        (self.keyspace.is_none() || self.keyspace == target.keyspace)
            && target.partition_key.starts_with(&self.prefix)
    }
}

impl Identity<'_> {
    /// Whether the caller may do what a request needs.
    pub fn may(&self, need: Need<'_>) -> bool {
        let allows = |right: &Right| match (right, need) {
            (Right::Admin, _) | (Right::Scripts, Need::Scripts) => true,
            (Right::Monitor, Need::Monitor | Need::Know(_)) => true,
            (Right::Read(scope), Need::Read(target)) | (Right::Write(scope), Need::Write(target)) => {
                scope.covers(target)
            }
            (Right::Read(scope) | Right::Write(scope), Need::Know(id)) => {
                scope.keyspace.is_none_or(|own| own == id)
            }
            (Right::Read(_) | Right::Write(_) | Right::Monitor | Right::Scripts, _) => false,
        };
        match self {
            Identity::Anonymous => !matches!(need, Need::ManageUsers),
            Identity::KeyHolder(_) => true,
            Identity::User { rights, .. } => rights.iter().any(allows),
        }
    }
}

/// As the audit log names the caller. The name of a user has no space, so it can't be taken for another form.
impl fmt::Display for Identity<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Identity::Anonymous => f.write_str("no login"),
            Identity::KeyHolder(key) => write!(f, "cluster key {key}"),
            Identity::User { name, .. } => f.write_str(name),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::TokenId;

    const CARTS: KeyspaceId = KeyspaceId(2);

    fn target(keyspace: Option<u32>, key: &str) -> Target<'_> {
        Target { keyspace: keyspace.map(KeyspaceId), partition_key: key.as_bytes() }
    }

    #[test]
    fn a_login_is_judged_by_the_mode_and_the_map() {
        let token =
            Token { id: TokenId(1), user: "shop".into(), created: WallMs(1), expires: Some(WallMs(9)) };
        let access = Access {
            users: [("shop".into(), BTreeSet::new())].into(),
            tokens: [(TokenHash([1; 32]), token)].into(),
            ..Access::default()
        };
        let who = |mode, transport, credential: &Credential, now| {
            let caller = Caller {
                transport,
                credential: credential.clone(),
                ..Caller::plain(([127, 0, 0, 1], 1).into())
            };
            identify(&access, mode, &caller, || WallMs(now)).map(|identity| identity.to_string())
        };
        let known = Credential::Token(TokenHash([1; 32]));
        for (credential, expected) in [
            (known.clone(), Ok("shop".to_owned())),
            (Credential::Token(TokenHash([2; 32])), Err(NoLogin::UnknownToken)),
            (Credential::Malformed, Err(NoLogin::Malformed)),
            (Credential::Certificate("shop".into()), Ok("shop".to_owned())),
            (Credential::Certificate("till".into()), Err(NoLogin::UnknownUser("till".into()))),
            (Credential::ClusterKey(KeyId(7)), Ok("cluster key 0000000000000007".to_owned())),
        ] {
            assert_eq!(who(Mode::Required, Transport::Tls, &credential, 8), expected);
            assert_eq!(who(Mode::Optional, Transport::Tls, &credential, 8), expected);
            assert_eq!(who(Mode::Off, Transport::Plain, &credential, 8).as_deref(), Ok("no login"));
            assert_eq!(who(Mode::Required, Transport::Forbidden, &credential, 8), Err(NoLogin::PlainText));
        }
        assert!(matches!(who(Mode::Required, Transport::Tls, &known, 9), Err(NoLogin::Expired { .. })));
        assert_eq!(who(Mode::Required, Transport::Tls, &Credential::None, 8), Err(NoLogin::Missing));
        assert_eq!(who(Mode::Optional, Transport::Plain, &Credential::None, 8).as_deref(), Ok("no login"));
    }

    #[test]
    fn each_right_allows_only_its_own_requests() {
        let needs = [
            Need::Read(target(Some(2), "eu/1")),
            Need::Read(target(Some(2), "eu")),
            Need::Read(target(Some(2), "")),
            Need::Read(target(Some(3), "eu/1")),
            Need::Read(target(None, "eu/1")),
            Need::Write(target(Some(2), "eu/1")),
            Need::Know(CARTS),
            Need::Know(KeyspaceId(3)),
            Need::Monitor,
            Need::Admin,
            Need::ManageUsers,
            Need::Scripts,
        ];
        let row = |who: Identity<'_>| {
            needs.iter().map(|need| if who.may(*need) { 'x' } else { '.' }).collect::<String>()
        };
        let scope = |keyspace, prefix: &str| Scope { keyspace, prefix: prefix.into() };
        for (right, expected) in [
            (Right::Read(scope(Some(CARTS), "eu/")), "x.....x....."),
            (Right::Read(scope(Some(CARTS), "")), "xxx...x....."),
            (Right::Read(scope(None, "eu/")), "x..xx.xx...."),
            (Right::Write(scope(Some(CARTS), "eu/")), ".....xx....."),
            (Right::Monitor, "......xxx..."),
            (Right::Scripts, "...........x"),
            (Right::Admin, "xxxxxxxxxxxx"),
        ] {
            let rights = BTreeSet::from([right]);
            assert_eq!(
                row(Identity::User { name: "shop", rights: &rights, token: None }),
                expected,
                "{rights:?}"
            );
        }
        assert_eq!(row(Identity::Anonymous), "xxxxxxxxxx.x");
        assert_eq!(row(Identity::KeyHolder(KeyId(1))), "xxxxxxxxxxxx");
    }
}
