//! Ends the holds that their runners have left, from this replica's list of them (`src/replica/held_keys.rs`).
//!
//! If a runner dies, hangs or restarts, all its holds end at once, and the writes that wait for them go on. Any other hold is ended after
//! the timeout of its attempt. Ages count from when this node first saw a hold, so no wrong clock delays the work.
//!
//! A runner that only this node can't reach still takes new holds, through the other replicas. So only the holds from before its
//! disappearance end at once. Otherwise each slow attempt of that runner would be banned.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;

use crate::node::admission::Admission;
use crate::node::consensus::Consensus;
use crate::node::host::log_pace::LogPace;
use crate::quorum::transaction::finisher::{Ending, Goal};
use crate::replica::held_keys::{HeldKeys, Listed, Pointer};
use crate::replica::stored;
use crate::ring::route::Route;
use crate::storage::Batch;
use crate::storage::schema::StoredKey;
use crate::telemetry::workers::Work;
use crate::types::error::Failure;
use crate::types::ids::NodeId;
use crate::types::key::Key;
use crate::types::limits::{HOLD_LOOK, HOLD_PATIENCE, TIMEOUT_DEFAULT};
use crate::types::time::Mono;
use crate::version::cas::command::Command;
use crate::version::cas::holder::{AttemptId, Holder, Release, RunBy, Token};

/// The first home replica that answers ends a hold. After this much more time the others do too, because the first may not list it.
const OTHERS_AFTER: Duration = Duration::from_secs(1);
/// The most holds that are ended at a time.
const AT_ONCE: usize = 256;
/// The pause between the tries for a hold grows with its age, up to this.
const PAUSE_MAX: Duration = Duration::from_secs(30);

/// The job, with what it uses of the node.
pub struct LeftHolds {
    pub consensus: Arc<Consensus>,
    pub admission: Arc<Admission>,
}

/// Since when each runner that this node can't reach has been missed.
type Missed = BTreeMap<NodeId, Mono>;

impl LeftHolds {
    /// Runs for as long as the node does.
    pub async fn run(self) {
        let acceptor = &self.consensus.acceptor;
        let voter = &acceptor.voter;
        match acceptor.committer.read_in_background(|_, storage| HeldKeys::stored(storage)).await {
            Ok(pointers) => {
                pointers.into_iter().for_each(|pointer| voter.held.lock().add(self.now(), pointer, None))
            }
            Err(error) => tracing::warn!(%error, "the list of held keys can't be read"),
        }
        let mut pace = LogPace::default();
        let mut missed = Missed::new();
        // A key without a majority must not hold up the others, so no round waits for all its tries.
        let mut running = FuturesUnordered::new();
        let mut next_look = tokio::time::Instant::now() + HOLD_LOOK;
        loop {
            if running.is_empty() && voter.held.lock().0.is_empty() {
                voter.has_holds.notified().await;
                missed.retain(|node, _| !self.consensus.answers(*node));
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
                    let due = self.take_due(&mut missed, AT_ONCE - running.len());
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

    /// The holds whose turn has come. None of them is taken again before its try has ended.
    fn take_due(&self, missed: &mut Missed, most: usize) -> Vec<(Pointer, Listed)> {
        if self.admission.check_serving().is_err() {
            return Vec::new();
        }
        let now = self.now();
        let held = &self.consensus.acceptor.voter.held;
        let is_ripe = |listed: &Listed| listed.next_try.max(listed.since + HOLD_LOOK) <= now;
        let ripe: Vec<_> = held
            .lock()
            .0
            .iter()
            .filter(|(_, listed)| is_ripe(listed))
            .map(|(pointer, listed)| (pointer.clone(), *listed))
            .collect();
        missed.retain(|node, _| !self.consensus.answers(*node));
        let is_due = |(pointer, listed): &(Pointer, Listed)| {
            let is_left = |RunBy { node, process, .. }| match self.consensus.answers(node) {
                true => self.consensus.links.process_of(node) != Some(process),
                false => listed.since < *missed.entry(node).or_insert(now),
            };
            let due = listed.since
                + if listed.run_by.is_some_and(is_left) { Duration::ZERO } else { HOLD_PATIENCE };
            due + OTHERS_AFTER <= now || (due <= now && self.is_first_for(pointer))
        };
        let due: Vec<_> = ripe.into_iter().filter(is_due).take(most).collect();
        due.iter().for_each(|(pointer, _)| self.put_off(pointer, Mono(u64::MAX)));
        due
    }

    fn put_off(&self, pointer: &Pointer, until: Mono) {
        if let Some(listed) = self.consensus.acceptor.voter.held.lock().0.get_mut(pointer) {
            listed.next_try = until;
        }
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
        let age = Duration::from_micros(self.now().micros_since(listed.since));
        let acceptor = &self.consensus.acceptor;
        let ended = async {
            if self.end(&pointer, age).await? == Ending::Done {
                // A replica deletes the pointer when it votes for the release. This covers one that missed that vote.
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
        self.put_off(&pointer, self.now() + PAUSE_MAX.min(age / 4));
        result
    }

    async fn end(&self, pointer: &Pointer, age: Duration) -> Result<Ending, Failure> {
        let Some((route, StoredKey { key, .. })) = self.place_of(pointer) else { return Ok(Ending::Done) };
        let deadline = self.now() + TIMEOUT_DEFAULT;
        // A ban stays for ever, so none is made for a hold that has ended without this replica.
        let found =
            self.consensus.dispatch(&route, &key, &Command::Read, &mut false, deadline).await?.result.found;
        let holder = found.holder().filter(|holder| holder.attempt == pointer.attempt());
        let Some((holder, run_by)) = holder.and_then(|holder| Some((holder, holder.run_by?))) else {
            return self.outvote(pointer, &route, &key, deadline).await;
        };
        // Nobody may be waiting for the key, so a runner that is there gets all its time.
        let mut met = self.consensus.met(
            &route,
            &key,
            holder,
            age >= run_by.timeout || self.consensus.is_gone(&run_by),
        );
        met.away.push(run_by.node);
        self.consensus.finish(holder.token, Goal::Key(met), deadline).await
    }

    /// For a hold that a majority does not have. If this replica still does, a repair would spread it, and nobody would list it.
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
        // Any release makes a newer version. This one names nobody, because the hold must not be dropped without a ban.
        let nobody = Command::Release(Release::dropping(Holder::named(Token([0; 16]), AttemptId(0))));
        self.consensus.dispatch(route, key, &nobody, &mut false, deadline).await?;
        Ok(Ending::Uncommitted)
    }
}
