//! Checks the rights of the readers of histories, tells operators the state of all logs, and drains a log before it closes.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::clients::{NodeService, serve};
use crate::api::guard::{AsAdmin, AsMonitor, Entry};
use crate::api::history::{Discard, FoundLog, HistoriesView, HistoryPage, HistoryRead, LogView, Start};
use crate::api::valid::Valid;
use crate::api::{ChangeKeyspaceError, HistoryHandler};
use crate::net::transport::BoxFuture;
use crate::ring::histories::Log;
use crate::ring::keyspaces::{Edit, KeyspaceChange, Next};
use crate::ring::layout::{ClusterMap, KeyspaceError};
use crate::security::login::Caller;
use crate::types::error::{Cause, Failure};
use crate::types::ids::LogId;
use crate::types::limits::TIMEOUT_MAX;
use crate::types::log_position::{LogPosition, Shard};
use crate::types::time::{Mono, millis};

/// How long the change of a keyspace waits for the drain of the log that it closes.
const LAST_DRAIN_WITHIN: Duration = Duration::from_secs(3);

/// A call of a reader, as far as rights, admission and metrics care.
struct Call {
    verb: &'static str,
    log: LogId,
    timeout: Duration,
}

impl NodeService {
    /// Serves a call like a page of a scan. `work` gets the deadline.
    async fn serve_history<'a, T>(
        &'a self,
        caller: &Caller,
        Call { verb, log, timeout }: Call,
        work: impl FnOnce(Mono) -> BoxFuture<'a, Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let node = &self.coordinator;
        let mut map = self.maps.current();
        if map.version.0 < log.0 {
            // A stranger must not make this node ask the others.
            self.guard.login(&map, caller)?;
            map = self.history.map_for(log).await?;
        }
        let (permit, entry) = self.guard.permit_history(&map, caller, verb, log)?;
        let name = map.modes.histories.logs.get(&log).map_or("", |log| log.name.as_str());
        let timeout = timeout.min(TIMEOUT_MAX);
        let tracked = node.track_history(verb, name, timeout, permit);
        let admitted = node.admission.admit(0);
        serve(tracked, [entry], admitted, pin!(work(node.clock.mono() + timeout))).await.result
    }

    /// Has the next map decided, and returns the version of a map with that change.
    async fn change_histories(
        &self,
        entry: Entry,
        next: impl Fn(&ClusterMap) -> Result<Option<ClusterMap>, Failure> + Send + Sync,
    ) -> Result<u64, ChangeKeyspaceError> {
        let node = &self.coordinator;
        let changed = match node.admission.admit(0) {
            Ok(_admitted) => {
                // An older map may seem to have the change, although it was undone since.
                self.maps.newest(&node.links).await;
                self.maps.change(&node.links, |map, _| next(map)).await
            }
            Err(failure) => Err(failure),
        };
        entry.finish(&changed);
        match changed {
            Ok(()) => Ok(self.maps.current().version.0),
            Err(Failure { cause: Cause::Invalid(invalid), .. }) => Err(ChangeKeyspaceError::Invalid(invalid)),
            Err(failure) => Err(ChangeKeyspaceError::Failed(failure)),
        }
    }

    /// If the change would end a log, this files what is left of it. Returns whether it has done so. A failure does not
    /// stop the change, which may be meant to relieve a full disk.
    pub(super) async fn drain_before(&self, change: &KeyspaceChange) -> bool {
        let map = self.maps.current();
        let (KeyspaceChange::Update(name, _) | KeyspaceChange::Drop(name)) = change else { return false };
        let Some(keyspace) = map.keyspace(name).map(|known| known.id) else { return false };
        let Some((log, _)) = map.modes.histories.open_log(keyspace) else { return false };
        let Ok(Next::Propose(next, _)) = Edit::new(change.clone(), None).undrained().next(&map) else {
            return false;
        };
        if next.modes.histories.logs.get(&log).is_some_and(|log| !log.has_ended() || log.awaits_drain()) {
            return false;
        }
        let deadline = self.coordinator.clock.mono() + LAST_DRAIN_WITHIN;
        let drained = Box::pin(self.history.drain(log, None, deadline)).await;
        if let Err(failure) = &drained {
            let problem = failure.problem();
            tracing::warn!(keyspace = %name, problem, "the history ends before its last changes are filed");
        }
        drained.is_ok()
    }

    /// Waits a moment for the drain that follows a drop, so that the caller usually finds the log closed.
    pub(super) async fn await_last_drain(&self, change: &KeyspaceChange) {
        let KeyspaceChange::Drop(name) = change else { return };
        let is_drained = |map: &Arc<ClusterMap>| {
            map.modes.histories.newest_log_named(name).is_none_or(|(_, log)| !log.awaits_drain())
        };
        let mut maps = self.maps.watch();
        let _ = tokio::time::timeout(LAST_DRAIN_WITHIN, maps.wait_for(is_drained)).await;
    }
}

impl HistoryHandler for NodeService {
    fn find_history<'a>(
        &'a self,
        caller: &'a Caller,
        keyspace: &'a str,
        id: Option<LogId>,
    ) -> BoxFuture<'a, Result<FoundLog, Failure>> {
        Box::pin(self.find_log(caller, keyspace, id))
    }

    fn read_history<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<HistoryRead>,
    ) -> BoxFuture<'a, Result<HistoryPage, Failure>> {
        let call = Call { verb: "read history", log: request.log, timeout: request.timeout };
        Box::pin(
            self.serve_history(caller, call, move |_| {
                Box::pin(async move { self.history.read(&request).await })
            }),
        )
    }

    fn seek_history<'a>(
        &'a self,
        caller: &'a Caller,
        log: LogId,
        shard: Shard,
        start: Start,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<LogPosition, Failure>> {
        let call = Call { verb: "seek history", log, timeout };
        Box::pin(self.serve_history(caller, call, move |deadline| {
            Box::pin(self.history.seek(log, shard, start, deadline))
        }))
    }

    fn drain_history<'a>(
        &'a self,
        caller: &'a Caller,
        log: LogId,
        shard: Option<Shard>,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Vec<LogPosition>, Failure>> {
        let call = Call { verb: "drain history", log, timeout };
        Box::pin(
            self.serve_history(caller, call, move |deadline| {
                Box::pin(self.history.drain(log, shard, deadline))
            }),
        )
    }

    fn histories(&self, _: AsMonitor) -> BoxFuture<'_, HistoriesView> {
        Box::pin(async move {
            let map = self.maps.current();
            let histories = &map.modes.histories;
            let window = histories.window();
            if histories.logs.is_empty() {
                return HistoriesView { window, ..HistoriesView::default() };
            }
            let standing = self.standing.of_cluster(&map).await;
            let view = |(id, log): (&LogId, &Log)| {
                let lags = standing.nodes.values().filter_map(|node| node.history_lags.get(id));
                LogView {
                    id: *id,
                    log: log.clone(),
                    earliest: histories.earliest_time(log),
                    lag: lags.max().copied().unwrap_or_default(),
                    waits_for: self.history.waits_for(log),
                }
            };
            let sizes = standing.sizes(&map);
            let of_volumes = histories.volumes.values().filter_map(|volume| sizes.get(&volume.keyspace));
            let bytes = of_volumes.map(|size| size.bytes()).sum();
            HistoriesView { window, bytes, logs: histories.logs.iter().map(view).collect() }
        })
    }

    fn keep_history(&self, by: AsAdmin, window: Duration) -> BoxFuture<'_, Result<u64, ChangeKeyspaceError>> {
        let entry = by.begin(None, Some(format!("window_ms={}", millis(window))));
        Box::pin(self.change_histories(entry, move |map| Ok(map.with_history_window(window)?)))
    }

    fn discard_history(&self, by: AsAdmin, wish: Discard) -> BoxFuture<'_, Result<u64, ChangeKeyspaceError>> {
        let detail = format!("only_ended={} end_restores={}", wish.only_ended, wish.ends_restores);
        let entry = by.begin(Some(&wish.keyspace), Some(detail));
        let now = self.coordinator.clock.wall();
        Box::pin(self.change_histories(entry, move |map| {
            map.with_discard(&wish, now).map_err(|error| match error {
                KeyspaceError::Invalid(invalid) => invalid.into(),
                other => Failure::with_text(Cause::Unavailable, other.to_string()),
            })
        }))
    }
}
