//! Runs batches: the items of one key one after the other, and the items of different keys at the same time.
//!
//! Invariants:
//! 1. The items of one key are run in the order of the list. Each begins after the one before it has its
//!    outcome.
//! 2. At most [`BATCH_WIDTH`] items of a batch are in progress.
//! 3. Each item has one outcome, at its own position in the list. If the time of the batch was over before an
//!    item began, the item was surely not applied. Otherwise the outcome is that of its own put, delete or
//!    get.
//! 4. The values that the gets of a batch return have at most [`BATCH_ANSWER_BYTES`] bytes in total.
//!
//! A batch is admitted with all its items and bytes, or not at all. It is no transaction: if an item fails,
//! the others are not undone. If the client goes away, the items that have not begun never begin.
//!
//! The items are not sorted by partition. That would save nothing: writes that go to the same node or disk at
//! the same time share a message and a sync anyway.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::task::JoinSet;

use super::Coordinator;
use crate::api::batch::{BatchRequest, Item, ItemDone, ItemOutcome};
use crate::api::guard::{Permit, Permitted};
use crate::types::error::{Applied, Cause, Failure, Invalid};
use crate::types::limits::{BATCH_ANSWER_BYTES, BATCH_WIDTH};
use crate::types::time::Mono;

/// Items of one key with their positions in the list, to be run one after the other.
type Chain = Vec<(usize, Item)>;

impl Coordinator {
    /// Runs a batch. Returns an outcome for each item in the order of the list, or the reason why no item was
    /// begun.
    pub async fn batch(
        self: &Arc<Self>,
        request: Permitted<BatchRequest>,
    ) -> Result<Vec<ItemOutcome>, Failure> {
        let (request, permit) = request.into_parts();
        let began = self.clock.mono();
        let gets = request.items.iter().flatten().filter(|item| matches!(item, Item::Get(_))).count();
        let found = gets.saturating_mul(self.admission.usual_get()).min(BATCH_ANSWER_BYTES);
        let bytes = request.items.iter().flatten().map(Item::bytes).sum::<usize>() + found;
        let result = match self.admission.admit_many(request.items.len(), bytes) {
            Ok(_admitted) => {
                if request.items.iter().flatten().any(|item| matches!(item, Item::Write(_))) {
                    // The deadline counts from `began`, so it includes the wait.
                    let mut timeout = request.timeout;
                    self.admission.wait_out_pause(&mut timeout).await;
                }
                Ok(self.run_batch(request, permit, began).await)
            }
            Err(failure) => Err(failure),
        };
        self.count_batch(began, &result);
        result
    }

    async fn run_batch(
        self: &Arc<Self>,
        request: BatchRequest,
        permit: Permit,
        began: Mono,
    ) -> Vec<ItemOutcome> {
        let deadline = began + request.timeout;
        let judged_by = self.map.borrow().version;
        let (chains, mut outcomes) = chains(request.items);
        let found = Arc::new(AtomicUsize::new(0));
        let run = |item: Item| {
            let coordinator = self.clone();
            let found = found.clone();
            async move { coordinator.run_item(item, permit, deadline, &found).await }
        };
        run_chains(chains, BATCH_WIDTH, run, &mut outcomes).await;
        // If an item has no outcome, its task has panicked. It is not known what the item did.
        let lost = || Failure { applied: Applied::Maybe, ..Failure::early(Cause::TooFewAcks) };
        let mut outcomes: Vec<_> =
            outcomes.into_iter().map(|outcome| outcome.unwrap_or_else(|| Err(lost()))).collect();
        let failures = outcomes.iter_mut().filter_map(|outcome| outcome.as_mut().err());
        let refusals: Vec<_> =
            failures.filter(|failure| self.maps.rests_on_map(judged_by, failure)).collect();
        if !refusals.is_empty() {
            self.maps.confirm_all(&self.links, self.left(deadline), judged_by, refusals).await;
        }
        outcomes
    }

    async fn run_item(
        self: &Arc<Self>,
        mut item: Item,
        permit: Permit,
        deadline: Mono,
        found: &AtomicUsize,
    ) -> ItemOutcome {
        let left = self.left(deadline);
        if left < Duration::from_millis(1) {
            return Err(Failure::early(Cause::NotBegun));
        }
        *item.timeout_mut() = left.min(*item.timeout_mut());
        match item {
            Item::Write(request) => {
                let tracked = self.track_write(&request, permit);
                let done = ItemDone::of_write(&request);
                let result = tracked.trace.follow(pin!(self.run_write(request, permit, true))).await;
                tracked.finish(&result);
                count_answer(done(result?), found)
            }
            Item::Get(request) => {
                check_room(found.load(Ordering::Acquire))?;
                let tracked = self.track_get(&request, permit);
                let result = tracked.trace.follow(pin!(self.run_get(request, permit))).await;
                tracked.finish(&result);
                let done = ItemDone::Get(result?);
                self.admission.found(done.bytes());
                count_answer(done, found)
            }
        }
    }
}

/// Adds the bytes that a get or a failed condition has found to those of its batch. Neither has changed anything, so it can still fail.
fn count_answer(done: ItemDone, found: &AtomicUsize) -> ItemOutcome {
    let bytes = done.bytes();
    if bytes > 0
        && let Err(failure) = check_room(found.fetch_add(bytes, Ordering::AcqRel) + bytes)
    {
        // The smaller answers of other items may still fit.
        found.fetch_sub(bytes, Ordering::AcqRel);
        return Err(failure);
    }
    Ok(done)
}

/// Refuses the result of a get if the answer of the batch has no room for it.
fn check_room(bytes: usize) -> Result<(), Failure> {
    if bytes <= BATCH_ANSWER_BYTES {
        return Ok(());
    }
    let problem = format!(
        "the gets of this batch have found {bytes} bytes, over the limit of {BATCH_ANSWER_BYTES} bytes; get \
         the key by itself"
    );
    Err(Failure::early(Cause::AnswerFull(Invalid::new("items", problem))))
}

/// Groups the items by key. The groups are in the order of their first items. Also returns the outcomes that
/// are known already: those of malformed items.
fn chains(items: Vec<Result<Item, Failure>>) -> (Vec<Chain>, Vec<Option<ItemOutcome>>) {
    let mut chains: Vec<Chain> = Vec::new();
    let mut outcomes = Vec::with_capacity(items.len());
    let mut by_key = BTreeMap::new();
    for (at, item) in items.into_iter().enumerate() {
        match item {
            Ok(item) => {
                let (keyspace, key) = item.place();
                let chain = *by_key.entry((keyspace.to_owned(), key.clone())).or_insert(chains.len());
                if chain == chains.len() {
                    chains.push(Vec::new());
                }
                chains[chain].push((at, item));
                outcomes.push(None);
            }
            Err(failure) => outcomes.push(Some(Err(failure))),
        }
    }
    let to_run: usize = chains.iter().map(Vec::len).sum();
    let is_open = |outcome: &&Option<ItemOutcome>| outcome.is_none();
    assert_eq!(to_run, outcomes.iter().filter(is_open).count(), "an item would be left out, or run twice");
    (chains, outcomes)
}

/// Runs `width` chains at a time, and puts the outcome of each item at its position.
async fn run_chains<F>(
    chains: Vec<Chain>,
    width: usize,
    run: impl Fn(Item) -> F,
    outcomes: &mut [Option<ItemOutcome>],
) where
    F: Future<Output = ItemOutcome> + Send + 'static,
{
    let mut running = JoinSet::new();
    let mut note = |ended: Option<Result<Vec<(usize, ItemOutcome)>, _>>| {
        for (at, outcome) in ended.into_iter().flat_map(Result::<_, tokio::task::JoinError>::ok).flatten() {
            let before = outcomes[at].replace(outcome);
            assert!(before.is_none(), "an item of a batch was run twice");
        }
    };
    for chain in chains {
        if running.len() >= width {
            note(running.join_next().await);
        }
        // A future does nothing before it is awaited. So each item of a chain waits for the one before it.
        let turns: Vec<(usize, F)> = chain.into_iter().map(|(at, item)| (at, run(item))).collect();
        running.spawn(async move {
            let mut ended = Vec::with_capacity(turns.len());
            for (at, turn) in turns {
                ended.push((at, turn.await));
            }
            ended
        });
    }
    while let Some(ended) = running.join_next().await {
        note(Some(ended));
    }
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;

    use super::*;
    use crate::api::GetRequest;
    use crate::types::key::Key;

    fn get(keyspace: &str, key: &str) -> Result<Item, Failure> {
        Ok(Item::Get(GetRequest {
            keyspace: keyspace.to_owned(),
            key: Key::new(key.to_owned(), "")?,
            r: None,
            sloppy: None,
            session: None,
            timeout: Duration::from_secs(1),
        }))
    }

    fn name(item: &Item) -> String {
        let (keyspace, key) = item.place();
        format!("{keyspace}/{}", String::from_utf8_lossy(key.partition_key()))
    }

    #[test]
    fn items_of_one_key_are_one_chain_in_order() {
        let bad = || Err(Invalid::new("key", "is bad").into());
        let (chains, outcomes) =
            chains(vec![get("a", "k"), get("a", "l"), bad(), get("b", "k"), get("a", "k"), get("a", "l")]);
        let places: Vec<Vec<usize>> =
            chains.iter().map(|chain| chain.iter().map(|(at, _)| *at).collect()).collect();
        assert_eq!(places, [vec![0, 4], vec![1, 5], vec![3]]);
        let ended: Vec<bool> = outcomes.iter().map(Option::is_some).collect();
        assert_eq!(ended, [false, false, true, false, false, false]);
    }

    #[tokio::test(flavor = "current_thread")]
    async fn chains_keep_their_order_and_the_width() {
        let items = (0..300).map(|number| get("a", &format!("key {}", number % 60))).collect();
        let (chains, mut outcomes) = chains(items);
        // The number of items in progress, the greatest number so far, and the keys in progress.
        let seen = Arc::new(Mutex::new((0_usize, 0_usize, Vec::new())));
        let run = |item: Item| {
            let seen = seen.clone();
            async move {
                {
                    let mut seen = seen.lock();
                    assert!(!seen.2.contains(&(name(&item), true)), "two items of one key run at once");
                    seen.0 += 1;
                    seen.1 = seen.1.max(seen.0);
                    seen.2.push((name(&item), true));
                }
                for _ in 0..item.place().1.bytes() {
                    tokio::task::yield_now().await;
                }
                let mut seen = seen.lock();
                seen.0 -= 1;
                seen.2.retain(|(one, _)| *one != name(&item));
                Err(Failure::early(Cause::UnknownKeyspace(name(&item))))
            }
        };
        run_chains(chains, 8, run, &mut outcomes).await;
        assert_eq!(seen.lock().1, 8);
        for (at, outcome) in outcomes.into_iter().enumerate() {
            let of_item = Failure::early(Cause::UnknownKeyspace(format!("a/key {}", at % 60)));
            assert_eq!(outcome, Some(Err(of_item)), "item {at}");
        }
    }

    #[test]
    fn an_answer_without_room_says_so() {
        assert!(check_room(BATCH_ANSWER_BYTES).is_ok());
        let failure = check_room(BATCH_ANSWER_BYTES + 1).expect_err("full");
        assert_eq!(failure.applied, Applied::No);
        assert!(failure.to_string().contains("33554433 bytes, over the limit of 33554432"), "{failure}");
    }
}
