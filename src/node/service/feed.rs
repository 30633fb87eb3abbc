//! Serves watchers and backups: checks their rights and that there is room for them. Also answers the nodes that serve them.

use std::sync::Arc;

use super::clients::NodeService;
use super::peers::Peers;
use crate::api::feed::{CatchUpPage, CatchUpRequest, ImportRequest, WatchPage, WatchRequest};
use crate::api::guard::{AsAdmin, AsBackup, Entry, Guard};
use crate::api::valid::Valid;
use crate::api::{FeedHandler, Watching};
use crate::net::transport::BoxFuture;
use crate::node::host::tasks::spawn_boxed;
use crate::node::requests::feed::watch::Watch;
use crate::rpc::messages::feed::{BackupMarks, FetchListed, ListJournal};
use crate::rpc::messages::{PeerRefusal, Reply};
use crate::rpc::service::Sender;
use crate::security::login::Caller;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::workers::{Work, WorkState, WorkStatus};
use crate::types::error::{Cause, Failure};
use crate::types::limits::{RETRY_DELAY, WATCHERS};
use crate::types::time::WallMs;

/// Counts a watcher until it is dropped.
struct Seat(Arc<Metrics>);

impl Seat {
    fn take(metrics: &Arc<Metrics>) -> Result<Seat, Failure> {
        let others = metrics.watchers.inc();
        let seat = Seat(metrics.clone());
        if others < WATCHERS {
            return Ok(seat);
        }
        let text = format!("this node already serves {WATCHERS} watchers, which is the limit");
        Err(Failure::with_text(Cause::Overloaded(RETRY_DELAY), text))
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.0.watchers.dec();
    }
}

/// A stream may be open for months, so the rights are checked before each message leaves.
struct GuardedWatch {
    watch: Watch,
    guard: Arc<Guard>,
    caller: Caller,
    request: Valid<WatchRequest>,
    seat: Seat,
    is_backup: bool,
}

impl GuardedWatch {
    /// If a node serves several backups at once, it shows the one that has moved last.
    fn show_backup(&self, page: &WatchPage) {
        let left = page.partitions_left as u64;
        let all = u64::from(self.guard.map().partitions.count());
        self.seat.0.workers.update(Work::Backup, |status| {
            *status = WorkStatus {
                state: WorkState::Running,
                done: if left == 0 { 0 } else { all.saturating_sub(left) },
                left,
                reason: format!("keyspace {}", self.request.keyspace),
                ..WorkStatus::default()
            }
        });
    }
}

impl Drop for GuardedWatch {
    fn drop(&mut self) {
        if self.is_backup {
            self.seat.0.workers.idle(Work::Backup, None);
        }
    }
}

impl Watching for GuardedWatch {
    fn next(&mut self) -> BoxFuture<'_, Result<Option<WatchPage>, Failure>> {
        Box::pin(async move {
            let page = self.watch.next().await?;
            self.guard.permit_again(&self.caller, self.request.clone())?;
            if let Some(page) = page.as_ref().filter(|_| self.is_backup) {
                self.show_backup(page);
            }
            Ok(page)
        })
    }
}

impl FeedHandler for NodeService {
    fn watch<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<WatchRequest>,
    ) -> BoxFuture<'a, Result<Box<dyn Watching>, Failure>> {
        Box::pin(async move {
            let seat = Seat::take(&self.coordinator.metrics)?;
            let (permitted, entry) = self.guard.permit(caller, request.clone())?;
            let watch = Watch::open(self.coordinator.clone(), permitted).await;
            entry.finish(&watch);
            let guard = self.guard.clone();
            let map = guard.map();
            // A restore reads whole records too, but of a closed keyspace. A mirror can't be told from a backup, and is shown as one.
            let is_backup = request.whole
                && !request.hashed
                && map
                    .keyspace(&request.keyspace)
                    .is_some_and(|keyspace| map.modes.check_open(keyspace).is_ok());
            Ok(Box::new(GuardedWatch {
                watch: watch?,
                guard,
                caller: caller.clone(),
                request,
                seat,
                is_backup,
            }) as Box<dyn Watching>)
        })
    }

    fn import(&self, by: AsAdmin, request: Valid<ImportRequest>) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let bytes = request.records.iter().map(|(key, record)| key.bytes() + record.len()).sum();
            let _admitted = self.coordinator.admission.admit(bytes)?;
            // A restore makes thousands of these calls. The audit log has the closing and the opening of its keyspace.
            self.coordinator.import(&by, request.into_inner()).await
        })
    }

    fn confirm_backup(&self, by: AsBackup, mark: WallMs) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            self.coordinator.admission.check_serving()?;
            self.standing
                .backups
                .merge(BackupMarks([(by.keyspace(), mark)].into()))
                .await
                .map_err(Failure::early)?;
            self.standing.backups.exchange().await;
            Ok(())
        })
    }

    fn catch_up<'a>(
        &'a self,
        caller: &'a Caller,
        request: Valid<CatchUpRequest>,
    ) -> BoxFuture<'a, Result<CatchUpPage, Failure>> {
        Box::pin(async move {
            // Like a watch, it is not counted as a request. The transactions that wait for it could leave it no room.
            self.coordinator.admission.check_serving()?;
            let _seat = Seat::take(&self.coordinator.metrics)?;
            let (permitted, entries) = self.guard.permit_catch_up(caller, request)?;
            Entry::finish_all(entries, self.coordinator.catch_up(permitted).await)
        })
    }
}

impl Peers {
    pub(super) fn list_journal(&self, request: ListJournal, reply: Reply<ListJournal>) {
        let node = self.coordinator.clone();
        spawn_boxed(
            async move { reply.finish(node.list_journal(request).await.map_err(PeerRefusal::of_job)) },
        );
    }

    pub(super) fn fetch_listed(&self, from: &Sender, request: FetchListed, reply: Reply<FetchListed>) {
        let Some(owners) = from.owners else {
            return self.refuse(reply, PeerRefusal::bad_request("epoch: is missing"));
        };
        let node = self.coordinator.clone();
        spawn_boxed(async move {
            reply.finish(node.fetch_listed(owners, request).await.map_err(PeerRefusal::of_job))
        });
    }

    pub(super) fn merge_backups(&self, marks: BackupMarks, reply: Reply<BackupMarks>) {
        let standing = self.standing.clone();
        spawn_boxed(
            async move { reply.finish(standing.backups.merge(marks).await.map_err(PeerRefusal::of_job)) },
        );
    }
}
