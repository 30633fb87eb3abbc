//! The histories in the cluster map: [`uses`] begins and ends logs, and [`volumes`] lets the time pass. [`cursors`] has what readers keep.

mod cursors;
mod uses;
mod volumes;

use quoral::ring::histories::{HistoryUpdate, Log};
use quoral::ring::keyspaces::{Edit, KeyspaceChange, KeyspaceUpdate, Next};
use quoral::ring::layout::{ClusterMap, KeyspaceError, NewKeyspace};
use quoral::ring::modes::ModesUpdate;
use quoral::ring::release::ReleaseLevel;
use quoral::ring::samples;
use quoral::ring::transition::plans::StagedChange;
use quoral::ring::transition::staging::ClusterEdit;
use quoral::types::policy::Conflicts;
use quoral::types::time::WallMs;

const NOW: WallMs = WallMs(1_700_000_000_000);

fn cluster(nodes: u64) -> ClusterMap {
    ClusterMap { level: ReleaseLevel::NEWEST, ..samples::map(nodes) }
}

fn at_now() -> HistoryUpdate {
    HistoryUpdate { now: NOW, ..HistoryUpdate::default() }
}

fn wanted(is_wanted: bool) -> HistoryUpdate {
    HistoryUpdate { wanted: Some(is_wanted), ..at_now() }
}

fn keyspace(name: &str, history: Option<HistoryUpdate>) -> NewKeyspace {
    let modes = ModesUpdate { history, ..ModesUpdate::default() };
    NewKeyspace { modes, ..NewKeyspace::with_defaults(name, Conflicts::Cas) }
}

fn create(name: &str, history: Option<HistoryUpdate>) -> KeyspaceChange {
    KeyspaceChange::Create(keyspace(name, history))
}

fn update(name: &str, history: HistoryUpdate) -> KeyspaceChange {
    let modes = ModesUpdate { history: Some(history), ..ModesUpdate::default() };
    KeyspaceChange::Update(name.into(), KeyspaceUpdate { modes, ..KeyspaceUpdate::default() })
}

/// Returns `next`, which each voter must accept after `map`.
#[track_caller]
fn accepted(map: &ClusterMap, next: ClusterMap) -> ClusterMap {
    assert_eq!(map.check_next(&next), Ok(()));
    assert_eq!(ClusterMap::decode(&next.encode()).as_ref(), Ok(&next));
    next
}

/// The same map if it has the change already.
#[track_caller]
fn attempt(map: &ClusterMap, change: KeyspaceChange) -> Result<ClusterMap, KeyspaceError> {
    match Edit::new(change, None).next(map)? {
        Next::Propose(next, _) => Ok(samples::heard(accepted(map, next))),
        Next::Done(..) => Ok(map.clone()),
    }
}

#[track_caller]
fn changed(map: &ClusterMap, change: KeyspaceChange) -> ClusterMap {
    attempt(map, change).expect("allowed")
}

#[track_caller]
fn refusal(map: &ClusterMap, change: KeyspaceChange) -> String {
    attempt(map, change).expect_err("refused").to_string()
}

/// The map in which these changes of the ring have begun.
#[track_caller]
fn committed(map: &ClusterMap, staged: Vec<StagedChange>) -> ClusterMap {
    let mut map = map.clone();
    map.plans.staged = staged;
    accepted(&map, map.edited(&ClusterEdit::Commit(1), None).expect("allowed").expect("a change begins"))
}

#[track_caller]
fn log<'a>(map: &'a ClusterMap, name: &str) -> &'a Log {
    map.modes.histories.newest_log_named(name).expect("it has a log").1
}
