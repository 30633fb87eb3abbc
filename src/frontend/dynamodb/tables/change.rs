//! Changes or deletes a table that exists.
//!
//! A change is computed from one version of the cluster map, and is made only to that version. If another change comes first, it
//! is computed again. So two clients that change one table at the same time don't undo each other's work.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;

use super::description;
use super::uses::{self, UseChange};
use crate::api::ChangeKeyspaceError;
use crate::dynamodb::error::BadInput;
use crate::dynamodb::table::Table;
use crate::frontend::dynamodb::answer::Answer;
use crate::frontend::dynamodb::call::{Call, KnownTable};
use crate::frontend::dynamodb::error::{ApiError, ErrorType};
use crate::ring::keyspaces::{KeyspaceChange, KeyspaceUpdate, Precondition};
use crate::ring::modes::ModesUpdate;
use crate::ring::notices::Confirmed;

const ATTEMPTS: usize = 16;
/// How long a request waits for a new history. That is enough for a small table, and many tests use one without waiting.
const ENABLING_WITHIN: Duration = Duration::from_secs(3);
const PROTECTED: &str = "Resource cannot be deleted as it is currently protected against deletion. Disable deletion protection first.";

/// Makes the next schema from the present one. `None` deletes the table.
type Edit<'a> = &'a (dyn Fn(&Table) -> Result<Option<Table>, ApiError> + Sync);

/// Returns the changed table, or a deleted one as it was. Nothing may fail after the change, because a client takes most errors to
/// mean that nothing was applied.
async fn decide(
    call: &Call,
    name: &str,
    uses: Option<UseChange>,
    edit: Edit<'_>,
) -> Result<KnownTable, ApiError> {
    // A caller without the right must not wait for the turn, or learn anything from an error of `edit`.
    call.admin()?;
    let _turn = call.turns.change.lock().await;
    for _ in 0..ATTEMPTS {
        let before = description::find(call, name).await?;
        let after = edit(&before.schema)?.map(Arc::new);
        let change = match after.clone() {
            None if before.schema.is_protected && !before.is_restoring() => {
                return Err(BadInput::new(PROTECTED).into());
            }
            None => {
                if before.open_stream().is_some() {
                    let ended = uses::stream_end(call, &before).await;
                    // A table must always be deletable. Only a cluster without the drain after the drop
                    // (`src/ring/endings.rs`) would lose the last records in silence.
                    if !before.map.level.brings().history_gaps {
                        ended?;
                    }
                }
                KeyspaceChange::Drop(name.to_owned())
            }
            table => {
                let history = match uses {
                    Some(uses) => uses.prepare(call, &before).await?,
                    None => None,
                };
                let modes = ModesUpdate { table, history, ..ModesUpdate::default() };
                KeyspaceChange::Update(name.to_owned(), KeyspaceUpdate { modes, ..KeyspaceUpdate::default() })
            }
        };
        let is_made = || {
            let map = call.node.map();
            let modes = &map.modes;
            let log = modes.histories.open_log(before.id).map(|(_, log)| log);
            modes.tables.get(&before.id) == after.as_ref()
                && uses.is_none_or(|uses| uses.is_made(log))
                && map.check_drop_heard(name, &Confirmed::new()).is_ok()
        };
        let precondition = Precondition { version: Some(before.map.version), id: None };
        match call.node.change_keyspace(call.admin()?, change, precondition).await {
            Ok(_) => {}
            Err(ChangeKeyspaceError::Conflict(_) | ChangeKeyspaceError::Unknown(_)) => continue,
            Err(ChangeKeyspaceError::Invalid(invalid)) => return Err(invalid.into()),
            Err(ChangeKeyspaceError::Failed(_)) if is_made() => {}
            Err(ChangeKeyspaceError::Failed(failure)) => return Err(failure.into()),
        }
        return Ok(match after {
            Some(schema) => KnownTable { schema, map: call.node.map(), ..before },
            None => before,
        });
    }
    Err(ErrorType::Throttling.with("Other changes of the cluster came first each time; nothing was changed"))
}

/// If it begins a history, it waits a moment until that is switched on.
pub async fn update(
    call: &Call,
    name: &str,
    uses: Option<UseChange>,
    edit: impl Fn(&mut Table) -> Result<(), ApiError> + Sync,
) -> Result<KnownTable, ApiError> {
    let edited = |table: &Table| {
        let mut table = table.clone();
        edit(&mut table)?;
        table.validate()?;
        Ok(Some(table))
    };
    let table = decide(call, name, uses, &edited).await?;
    if uses.is_none() || !table.is_enabling() {
        return Ok(table);
    }
    let mut maps = call.node.guard().map.clone();
    let is_on = maps.wait_for(|map| KnownTable::find(map, name).is_none_or(|now| !now.is_enabling()));
    let _ = timeout(ENABLING_WITHIN, is_on).await;
    Ok(KnownTable { map: call.node.map(), ..table })
}

/// `DeleteTable`. The table is gone at once, and the nodes free its disk space in the background, unless it has
/// recovery (`src/ring/kept.rs`). Its stream can still be read.
pub async fn delete(name: String, call: Call) -> Result<Answer, ApiError> {
    let table = match decide(&call, &name, None, &|_| Ok(None)).await {
        // An SDK repeats a deletion that waits for nodes, and its caller would take "not found" for success.
        Err(error) if error.kind == ErrorType::ResourceNotFound => {
            let heard = call.node.map().check_drop_heard(&name, &Confirmed::new());
            return Err(heard.map_or_else(|unheard| unheard.of_drop().into(), |()| error));
        }
        other => other?,
    };
    Ok(Answer::of("TableDescription", description::of_deleted(&call, &table)))
}
