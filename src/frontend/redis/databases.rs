//! Looks after the keyspaces that `redis.databases` names: warns of missing ones, or creates each when a client first uses it.
//!
//! Reads create a keyspace too. This node's cluster map may be behind, so a read that answered "absent" from it could miss a write.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::creator::KeyspaceCreator;
use super::scan;
use super::scope::{Scope, Server};
use crate::types::error::{Cause, Failure};
use crate::types::limits::RETRY_DELAY;
use crate::types::policy::Conflicts;

/// How long the first commands of a database wait for its replicas to learn of the keyspace.
const KNOWN_WITHIN: Duration = Duration::from_secs(2);

fn has_keyspace(scope: &Scope) -> bool {
    scope.server.node.guard().map().keyspace(scope.keyspace()).is_some()
}

fn is_open(scope: &Scope, creator: &KeyspaceCreator) -> bool {
    creator.is_used(scope.database) && has_keyspace(scope)
}

/// Creates the keyspace of the selected database, if it is missing and the configuration allows that.
pub async fn open(scope: &Scope) -> Result<(), Failure> {
    match &scope.server.creator {
        Some(creator) if !is_open(scope, creator) => Box::pin(use_first(scope, creator)).await,
        _ => Ok(()),
    }
}

async fn use_first(scope: &Scope, creator: &KeyspaceCreator) -> Result<(), Failure> {
    let _turn = creator.turn().await;
    if is_open(scope, creator) {
        return Ok(());
    }
    if !has_keyspace(scope) {
        creator.create(&scope.caller, scope.keyspace()).await?;
    }
    // Replicas refuse a keyspace until the new map has reached them, and another node may just be sending that.
    let is_passing = |failure: Failure| !matches!(failure.cause, Cause::Denied(_) | Cause::Invalid(_));
    let known = async {
        while scan::probe(scope).await.is_err_and(is_passing) {
            sleep(RETRY_DELAY).await;
        }
    };
    let _ = timeout(KNOWN_WITHIN, known).await;
    creator.note_used(scope.database);
    Ok(())
}

/// A scope for each database, except for those that still wait for their first use.
pub async fn in_use(scope: &Scope) -> Result<Vec<Scope>, Failure> {
    let all = (0..scope.server.databases.len()).map(|database| Scope { database, ..scope.clone() });
    let Some(creator) = &scope.server.creator else { return Ok(all.collect()) };
    creator.catch_up(&scope.caller).await?;
    let known: Vec<Scope> = all.filter(has_keyspace).collect();
    if known.len() < scope.server.databases.len() && (scope.server.node.guard().may_be_behind)() {
        return Err(Failure::early(Cause::NotServing(
            "starting or cut off, and may not know all databases".into(),
        )));
    }
    Ok(known)
}

/// Logs a warning for each database without a `cas` keyspace. Otherwise only clients would see the mistake.
pub async fn warn_of_keyspaces(server: &Server) {
    let mut maps = server.node.guard().map.clone();
    let mut told = Vec::new();
    loop {
        let map = maps.borrow_and_update().clone();
        let is_unfit = |name: &&String| match map.keyspace(name) {
            Some(keyspace) => keyspace.conflicts != Conflicts::Cas,
            None => server.creator.is_none(),
        };
        let unfit: Vec<_> = server.databases.iter().filter(is_unfit).collect();
        for name in unfit.iter().filter(|name| !told.contains(*name)) {
            let advice = match map.keyspace(name) {
                Some(_) => "its policy can't be changed, so name another keyspace there".to_owned(),
                None => format!("`quoral keyspace create {name} --conflicts cas` makes one"),
            };
            tracing::warn!(target: "quoral::frontend::redis::databases", "redis.databases names {name:?}, which is no `cas` keyspace: {advice}");
        }
        told = unfit;
        if maps.changed().await.is_err() {
            return;
        }
    }
}
