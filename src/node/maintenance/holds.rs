//! Ends the holds that their runners have left, from this replica's list of them (`src/replica/hold_list.rs`).
//!
//! That list decides when a hold is tried. If its runner has died, hangs or has restarted, the try ends the hold, and the writes that
//! wait for it go on. Any other undecided hold stays until the timeout of its attempt.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use crate::node::admission::Admission;
use crate::node::consensus::Consensus;
use crate::node::host::log_pace::LogPace;
use crate::quorum::transaction::finisher::{Ending, Goal};
use crate::replica::hold_list::{HoldList, Listed, Pointer, Presence, SilentRunners};
use crate::replica::stored;
use crate::ring::route::Route;
use crate::storage::Batch;
use crate::storage::schema::StoredKey;
use crate::telemetry::workers::Work;
use crate::types::error::Failure;
use crate::types::ids::NodeId;
use crate::types::key::Key;
use crate::types::limits::{HOLD_LOOK, TIMEOUT_DEFAULT};
use crate::types::time::Mono;
use crate::version::cas::command::Command;
use crate::version::cas::holder::Release;

/// The most holds that are ended at a time.
const AT_ONCE: usize = 256;

/// The job, with what it uses of the node.
pub struct LeftHolds {
    pub consensus: Arc<Consensus>,
    pub admission: Arc<Admission>,
}

impl LeftHolds {
    /// Runs for as long as the node does.
    pub async fn run(self) {
        let acceptor = &self.consensus.acceptor;
        let voter = &acceptor.voter;
        match acceptor.committer.read_in_background(|_, storage| HoldList::stored(storage)).await {
            Ok(pointers) => {
                pointers.into_iter().for_each(|pointer| voter.held.lock().add(self.now(), pointer, None))
            }
            Err(error) => tracing::warn!(%error, "the list of held keys can't be read"),
        }
        let mut pace = LogPace::default();
        let mut silent = SilentRunners::default();
        // A key without a majority must not hold up the others, so no round waits for all its tries.
        let mut running = FuturesUnordered::new();
        let mut next_look = tokio::time::Instant::now() + HOLD_LOOK;
        loop {
            if running.is_empty() && voter.held.lock().0.is_empty() {
                voter.has_holds.notified().await;
                silent.refresh(|node| self.presence_of(node));
                next_look = tokio::time::Instant::now() + HOLD_LOOK;
            }
            tokio::select! {
                biased;
                Some(result) = running.next() => if let Err::<(), Failure>(failure) = result {
                    acceptor.metrics.workers.failed(Work::Transactions);
                    if pace.is_due(self.now()) {
                        tracing::warn!(problem = failure.problem(), "a key that a transaction has left held can't be freed now");
                    }
                },
                () = tokio::time::sleep_until(next_look) => {
                    next_look = tokio::time::Instant::now() + HOLD_LOOK;
                    let due = self.take_due(&mut silent, AT_ONCE - running.len());
                    if !due.is_empty() {
                        acceptor.metrics.workers.running(Work::Transactions, 0, (running.len() + due.len()) as u64);
                    }
                    running.extend(due.into_iter().map(|(pointer, listed)| self.try_once(pointer, listed)));
                }
            }
        }
    }

    fn now(&self) -> Mono {
        self.consensus.acceptor.clock.mono()
    }

    fn presence_of(&self, node: NodeId) -> Presence {
        if self.consensus.answers(node) {
            Presence::Answers(self.consensus.links.process_of(node))
        } else {
            Presence::Silent
        }
    }

    /// Begins the tries of the holds whose turn has come. Votes need the list too, so it is not locked during the decision.
    fn take_due(&self, silent: &mut SilentRunners, most: usize) -> Vec<(Pointer, Listed)> {
        if self.admission.check_serving().is_err() {
            return Vec::new();
        }
        let now = self.now();
        let held = &self.consensus.acceptor.voter.held;
        let ready = held.lock().ready(now);
        let presence_of = |node| self.presence_of(node);
        silent.refresh(presence_of);
        let is_due = |(pointer, listed): &(Pointer, Listed)| {
            silent.is_due(now, listed, presence_of, || self.is_first_for(pointer))
        };
        let due: Vec<_> = ready.into_iter().filter(is_due).take(most).collect();
        for (pointer, _) in &due {
            held.lock().begin_try(pointer);
        }
        due
    }

    /// `None` if the keyspace was dropped.
    fn place_of(&self, pointer: &Pointer) -> Option<(Route, StoredKey)> {
        let stored = StoredKey::of(pointer.storage_key())?;
        Some((
            Route::of_key(self.consensus.maps.current(), stored.keyspace, stored.key.partition_key())?,
            stored,
        ))
    }

    fn is_first_for(&self, pointer: &Pointer) -> bool {
        let first = |route: Route| route.homes.iter().copied().find(|node| self.consensus.answers(*node));
        self.place_of(pointer).is_none_or(|(route, _)| first(route) == Some(self.consensus.maps.me))
    }

    async fn try_once(&self, pointer: Pointer, listed: Listed) -> Result<(), Failure> {
        let age = listed.age(self.now());
        let acceptor = &self.consensus.acceptor;
        let ended = async {
            if self.end(&pointer, age).await? == Ending::Done {
                // A replica deletes the pointer when it votes for the release. This replica may have missed that vote.
                let mut batch = Batch::new();
                batch.delete(pointer.key());
                if acceptor.voter.held.lock().0.contains_key(&pointer) {
                    acceptor.committer.write(batch).await.map_err(Failure::early)?;
                    acceptor.voter.held.lock().0.remove(&pointer);
                }
            }
            Ok(())
        };
        let result = ended.await;
        acceptor.voter.held.lock().end_try(self.now(), &pointer, age);
        result
    }

    async fn end(&self, pointer: &Pointer, age: Duration) -> Result<Ending, Failure> {
        let Some((route, StoredKey { key, .. })) = self.place_of(pointer) else { return Ok(Ending::Done) };
        let deadline = self.now() + TIMEOUT_DEFAULT;
        // The key is read first, because the hold may have ended without this replica. A needless ban might stay for ever.
        let found =
            self.consensus.dispatch(&route, &key, &Command::Read, &mut false, deadline).await?.result.found;
        let holder = found.holder().filter(|holder| holder.attempt == pointer.attempt());
        let Some((holder, run_by)) = holder.and_then(|holder| Some((holder, holder.run_by?))) else {
            return self.outvote(pointer, &route, &key, deadline).await;
        };
        // Perhaps no write waits for the key, so a runner that still answers gets its whole timeout.
        let mut met = self.consensus.met(
            &route,
            &key,
            holder,
            age >= run_by.timeout || self.consensus.is_gone(&run_by),
        );
        met.away.push(run_by.node);
        self.consensus.finish(holder.token, Goal::Key(met), deadline).await
    }

    /// Handles a listed hold that a read of a majority has not found. If this replica still has it, a newer version must replace it before
    /// the pointer goes. Otherwise a repair could copy the hold to the others, and no replica would list it.
    async fn outvote(
        &self,
        pointer: &Pointer,
        route: &Route,
        key: &Key,
        deadline: Mono,
    ) -> Result<Ending, Failure> {
        let storage_key = pointer.storage_key().to_vec();
        let committer = &self.consensus.acceptor.committer;
        let own = committer.read_in_background(move |_, storage| stored::load(storage, &storage_key)).await;
        let own = own.ok().flatten().and_then(|own| own.record.cas().ok()?.register.holder());
        if own.is_none_or(|holder| holder.attempt != pointer.attempt()) {
            return Ok(Ending::Done);
        }
        // The real holder is not named. This round may find its hold, which must not be dropped without a ban.
        let release = Command::Release(Release::of_nobody());
        self.consensus.dispatch(route, key, &release, &mut false, deadline).await?;
        Ok(Ending::Uncommitted)
    }
}
