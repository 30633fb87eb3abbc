//! Changes of users, rights and tokens: computes which cluster map to propose.
//!
//! If another proposal wins, the change is tried again on the newer map. The proposal before may have been decided without this
//! node knowing. So a change that is *in doubt* counts as made when the map shows its effect.

use std::collections::BTreeSet;
use std::fmt;

use crate::ring::access::{Access, Right, SigningKey, Token, TokenHash, check_user_name};
use crate::ring::layout::ClusterMap;
use crate::ring::notices::Subject;
use crate::types::error::Invalid;
use crate::types::hash;
use crate::types::ids::TokenId;
use crate::types::policy::check_long_name;

/// What an administrator wants for one user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum UserChange {
    /// Adds the user with these rights.
    Add(Vec<Right<String>>),
    /// Removes the user with all its tokens.
    Remove,
    /// Adds rights. One that the user has already is no error.
    Grant(Vec<Right<String>>),
    /// Takes back rights. One that the user lacks is an error, because a wider one would silently stay.
    Revoke(Vec<Right<String>>),
    /// Changes nothing but what [`UserEdit::token`] adds.
    AddToken,
    /// Removes a token.
    RevokeToken(TokenId),
}

/// In words, for the audit log.
impl fmt::Display for UserChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            UserChange::Add(rights) => write!(f, "added with {}", listed(rights)),
            UserChange::Remove => f.write_str("removed"),
            UserChange::Grant(rights) => write!(f, "gets {}", listed(rights)),
            UserChange::Revoke(rights) => write!(f, "loses {}", listed(rights)),
            UserChange::AddToken => f.write_str("gets another token"),
            UserChange::RevokeToken(id) => write!(f, "loses token {id}"),
        }
    }
}

fn listed(rights: &[Right<String>]) -> String {
    let words: Vec<String> = rights.iter().map(ToString::to_string).collect();
    if words.is_empty() { "no rights".into() } else { words.join(", ") }
}

/// A change on its way into the cluster map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserEdit {
    pub name: String,
    pub change: UserChange,
    /// A new token, which the user gets together with the change.
    pub token: Option<(TokenHash, Token)>,
    /// Set if the new token can sign DynamoDB requests.
    pub signing_key: Option<SigningKey>,
}

/// Why a user was not changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum UserError {
    #[error("name: there is a user {0:?} already")]
    Exists(String),
    #[error("name: there is no user {0:?}")]
    UnknownUser(String),
    #[error("token_id: the user has no token {0}; `quoral user token list` shows them")]
    UnknownToken(TokenId),
    #[error("keyspace: there is no keyspace {0:?}; a right on a keyspace can be granted when it exists")]
    UnknownKeyspace(String),
    #[error(transparent)]
    Invalid(#[from] Invalid),
}

/// The rights of a user, with the names of their keyspaces.
pub fn named_rights(map: &ClusterMap, rights: &BTreeSet<Right>) -> Vec<Right<String>> {
    let named =
        |right: &Right| right.rename(|id| map.keyspace_by_id(*id).map(|known| known.name.clone()).ok_or(()));
    rights.iter().flat_map(named).collect()
}

fn resolved(map: &ClusterMap, rights: &[Right<String>]) -> Result<BTreeSet<Right>, UserError> {
    let id = |name: &String| {
        check_long_name("keyspace", name)?;
        map.keyspace(name).map(|known| known.id).ok_or_else(|| UserError::UnknownKeyspace(name.clone()))
    };
    rights.iter().map(|right| right.rename(id)).collect()
}

impl UserEdit {
    /// The subject of this change's notice, if it takes something away.
    pub fn revocation(&self) -> Option<Subject> {
        match self.change {
            UserChange::Remove | UserChange::Revoke(_) | UserChange::RevokeToken(_) => {
                Some(Subject::Revocation(hash::of(format!("{} {}", self.name, self.change).as_bytes())))
            }
            UserChange::Add(_) | UserChange::Grant(_) | UserChange::AddToken => None,
        }
    }

    /// The users after the change. They are those of `map` if it has the change already.
    pub fn applied(&self, map: &ClusterMap, is_in_doubt: bool) -> Result<Access, UserError> {
        let name = &self.name;
        check_user_name(name)?;
        // A repeat of a revocation that still waits for members gets the same answer.
        let is_repeat = self.revocation().is_some_and(|subject| map.plans.notices.contains_key(&subject));
        let may_be_made = is_in_doubt || is_repeat;
        let mut access = (*map.access).clone();
        if self.token.as_ref().is_some_and(|(hash, _)| access.tokens.contains_key(hash)) {
            return Ok(access);
        }
        match (&self.change, access.users.get_mut(name)) {
            (UserChange::Add(rights), None) => {
                drop(access.users.insert(name.clone(), resolved(map, rights)?))
            }
            (UserChange::Add(rights), Some(has)) => {
                if !(is_in_doubt && self.token.is_none() && *has == resolved(map, rights)?) {
                    return Err(UserError::Exists(name.clone()));
                }
            }
            (UserChange::Remove, None) if may_be_made => {}
            (_, None) => return Err(UserError::UnknownUser(name.clone())),
            (UserChange::Remove, Some(_)) => {
                access.users.remove(name);
                access.tokens.retain(|_, token| token.user != *name);
            }
            (UserChange::Grant(rights), Some(has)) => has.extend(resolved(map, rights)?),
            (UserChange::Revoke(rights), Some(has)) => {
                let revoked = resolved(map, rights)?;
                if !revoked.is_subset(has) && !may_be_made {
                    let (lacks, has) = (named_rights(map, &(&revoked - has)), named_rights(map, has));
                    let problem =
                        format!("user {name:?} was not granted {}, and has {}", listed(&lacks), listed(&has));
                    return Err(Invalid::new("rights", problem).into());
                }
                has.retain(|right| !revoked.contains(right));
            }
            (UserChange::AddToken, Some(_)) => {}
            (UserChange::RevokeToken(id), Some(_)) => {
                access.tokens.retain(|_, token| (token.id, &token.user) != (*id, name));
                if access.tokens.len() == map.access.tokens.len() && !may_be_made {
                    return Err(UserError::UnknownToken(*id));
                }
            }
        }
        access.tokens.extend(self.token.clone());
        if let (Some((hash, _)), Some(key)) = (&self.token, self.signing_key) {
            access.signing_keys.insert(*hash, key);
        }
        access.signing_keys.retain(|hash, _| access.tokens.contains_key(hash));
        Ok(access)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ring::access::{Audited, Scope};
    use crate::ring::keyspaces::{KeyspaceChange, KeyspaceUpdate};
    use crate::ring::layout::NewKeyspace;
    use crate::ring::release::ReleaseLevel;
    use crate::ring::samples;
    use crate::types::policy::Conflicts;
    use crate::types::time::WallMs;

    fn with_carts(map: &ClusterMap) -> ClusterMap {
        map.with_keyspace(NewKeyspace::with_defaults("carts", Conflicts::Lww)).expect("a keyspace")
    }

    fn read(prefix: &str) -> Right<String> {
        Right::Read(Scope { keyspace: Some("carts".into()), prefix: prefix.into() })
    }

    fn edit(change: UserChange, token: Option<u8>) -> UserEdit {
        let token = token.map(|n| {
            (
                TokenHash([n; 32]),
                Token { id: TokenId(n.into()), user: "shop".into(), created: WallMs(1), expires: None },
            )
        });
        UserEdit { name: "shop".into(), change, token, signing_key: None }
    }

    /// Each map must also survive its encoding.
    fn after(map: &ClusterMap, edit: &UserEdit) -> ClusterMap {
        let next = map.with_access(edit.applied(map, false).expect("possible")).expect("valid");
        assert_eq!((ClusterMap::decode(&next.encode()).as_ref(), map.check_next(&next)), (Ok(&next), Ok(())));
        next
    }

    fn with_shop() -> ClusterMap {
        let map = with_carts(&ClusterMap { level: ReleaseLevel(13), ..samples::map(3) });
        after(&map, &edit(UserChange::Add(vec![read(""), Right::Monitor]), Some(1)))
    }

    #[test]
    fn a_change_in_doubt_counts_as_made_when_the_map_shows_it() {
        let mut map = with_shop();
        for edit in [
            edit(UserChange::Grant(vec![read("eu/")]), None),
            edit(UserChange::Revoke(vec![read("")]), None),
            edit(UserChange::AddToken, Some(2)),
            edit(UserChange::RevokeToken(TokenId(1)), None),
            edit(UserChange::Remove, None),
            edit(UserChange::Add(vec![Right::Admin]), None),
        ] {
            let next = after(&map, &edit);
            assert_ne!(next.access, map.access, "{edit:?}");
            assert_eq!(edit.applied(&next, true).as_ref(), Ok(&*next.access), "{edit:?}");
            map = next;
        }
        assert!(map.access.tokens.is_empty(), "a new user inherits no token of a removed one");
        let rival = edit(UserChange::Add(vec![Right::Admin]), Some(3));
        assert_eq!(rival.applied(&map, true), Err(UserError::Exists("shop".into())));
    }

    #[test]
    fn what_was_not_granted_cannot_be_revoked() {
        let map = with_shop();
        let refused = edit(UserChange::Revoke(vec![read("eu/")]), None).applied(&map, false);
        assert_eq!(
            refused.expect_err("the wider right would stay").to_string(),
            "rights: user \"shop\" was not granted read carts:eu/, and has read carts, monitor"
        );
        let refused = edit(UserChange::RevokeToken(TokenId(9)), None).applied(&map, false);
        assert_eq!(refused, Err(UserError::UnknownToken(TokenId(9))));
    }

    #[test]
    fn rights_and_audit_end_with_their_keyspace() {
        let audit = KeyspaceUpdate { audit: Some(Audited::All), ..KeyspaceUpdate::default() };
        let audited = samples::changed(&with_shop(), KeyspaceChange::Update("carts".into(), audit));
        assert_eq!(audited.access.audited.values().collect::<Vec<_>>(), [&Audited::All]);
        let anew = with_carts(&samples::changed(&audited, KeyspaceChange::Drop("carts".into())));
        assert_eq!(anew.access.users["shop"], BTreeSet::from([Right::Monitor]));
        assert!(anew.access.audited.is_empty());
    }
}
