//! Saves and restores users with their rights. Tokens are left out, so a backup holds no login and revives no revoked one.

use std::collections::BTreeMap;

use tonic::Code;

use super::cluster::Cluster;
use crate::backup::manifest::{SavedRight, SavedUser};
use crate::cli::client::Users;
use crate::cli::output::{CliError, Exit, Op, Reached, note};
use crate::cli::request::who_am_i;
use crate::cli::user::users;
use crate::proto;
use crate::ring::layout::DEFAULT_KEYSPACE;
use crate::wire::failure::code_name;

/// Returns `None` if the caller may not list the users.
pub async fn save(cluster: &Cluster, tells_why: bool) -> Result<Option<Vec<SavedUser>>, CliError> {
    let right = |of: proto::UserRight| SavedRight {
        right: of.right,
        keyspace: of.keyspace,
        prefix: of.prefix.into(),
    };
    let user = |user: proto::UserInfo| SavedUser {
        name: user.name,
        rights: user.rights.into_iter().map(right).collect(),
    };
    match users(&cluster.client, "").await {
        Err(error) if error.exit == Exit::Denied && error.reached != Reached::Nobody => {
            // A login that is refused for a moment, as during a rotation, must not make a backup without users.
            if error.code == code_name(Code::Unauthenticated)
                && who_am_i(&cluster.client).await?.login != "none"
            {
                return Err(error);
            }
            if tells_why && cluster.has_logins() {
                note(format!("backup: the users are not saved: {error}"));
            }
            Ok(None)
        }
        all => Ok(Some(all?.into_iter().map(user).collect())),
    }
}

/// Fails if the users can't be restored. A restore calls this before it changes anything.
pub async fn check(cluster: &Cluster) -> Result<(), CliError> {
    users(&cluster.client, "").await.map(drop)
}

/// Names the rights that the drop of a restored keyspace has taken away.
pub fn note_unrestored(saved: &[SavedUser], restored: &BTreeMap<&str, &str>) {
    for SavedUser { name, rights } in saved {
        for SavedRight { right, keyspace, prefix } in rights {
            if keyspace != DEFAULT_KEYSPACE
                && restored.get(keyspace.as_str()).is_some_and(|new_name| new_name == keyspace)
            {
                let prefix =
                    if prefix.is_empty() { String::new() } else { format!(":{}", prefix.escape_ascii()) };
                note(format!(
                    "restore: user {name:?} had the right {right:?} on {keyspace}{prefix}; the same command with --users-only gives it back"
                ));
            }
        }
    }
}

/// `restored` has the old and the new name of each keyspace of this restore. Returns how many users were added or got rights.
///
/// A user who exists gets only the rights on those keyspaces, which their drop had taken away. Other rights may have been revoked on purpose.
pub async fn restore(
    cluster: &Cluster,
    saved: &[SavedUser],
    restored: &BTreeMap<&str, &str>,
    adds_users: bool,
) -> Result<u64, CliError> {
    let present = users(&cluster.client, "").await?;
    let mut changed = 0;
    for user in saved {
        let name = user.name.clone();
        let known = present.iter().find(|known| known.name == name);
        if known.is_none() && !adds_users {
            note(format!("restore: user {name:?} was removed since the backup, and stays removed"));
            continue;
        }
        let mut rights = Vec::new();
        for SavedRight { right, keyspace, prefix } in &user.rights {
            let keyspace = match restored.get(keyspace.as_str()) {
                Some(new_name) => new_name.to_string(),
                None if known.is_some() => continue,
                None if keyspace.is_empty() || keyspace == "*" => keyspace.clone(),
                None => {
                    note(format!(
                        "restore: user {name:?} gets no right {right:?} on {keyspace:?}, which is not part of this restore"
                    ));
                    continue;
                }
            };
            rights.push(proto::UserRight { right: right.clone(), keyspace, prefix: prefix.clone().into() });
        }
        match known {
            Some(known) if rights.iter().all(|right| known.rights.contains(right)) => continue,
            Some(_) => {
                let send = |mut users: Users, request| async move { users.grant_rights(request).await };
                cluster.client.call_with(Op::Write, proto::RightsRequest { name, rights }, send).await?
            }
            None => {
                note(format!("restore: adding user {name:?}"));
                let send = |mut users: Users, request| async move { users.add_user(request).await };
                let request = proto::AddUserRequest { name, rights, expires_in_ms: 0, without_token: true };
                cluster.client.call_with(Op::Write, request, send).await?
            }
        };
        changed += 1;
    }
    Ok(changed)
}
