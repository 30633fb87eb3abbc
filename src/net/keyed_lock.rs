//! Lets tasks with the same key run one after the other, in the order of their arrival.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

type InProgress<K> = Arc<Mutex<BTreeMap<K, Arc<tokio::sync::Mutex<()>>>>>;

/// It takes memory only for the keys that are in use.
#[derive(Debug)]
pub struct KeyedLock<K> {
    in_progress: InProgress<K>,
}

/// The turn of one task. The next task with this key begins when this is dropped.
pub struct Turn<K: Ord> {
    in_progress: InProgress<K>,
    key: K,
    held: Option<OwnedMutexGuard<()>>,
}

impl<K> Default for KeyedLock<K> {
    fn default() -> KeyedLock<K> {
        KeyedLock { in_progress: Arc::default() }
    }
}

impl<K: Ord + Clone> KeyedLock<K> {
    /// Waits until no other task has the turn for this key.
    pub async fn take(&self, key: K) -> Turn<K> {
        let turn = self.in_progress.lock().entry(key.clone()).or_default().clone();
        // This is made before the wait. So if the future is dropped while it waits, the entry is removed too.
        let mut mine = Turn { in_progress: self.in_progress.clone(), key, held: None };
        mine.held = Some(turn.lock_owned().await);
        mine
    }
}

impl<K: Ord> Drop for Turn<K> {
    fn drop(&mut self) {
        self.held = None;
        let mut turns = self.in_progress.lock();
        // Each task that waits for its turn also has a reference to the entry.
        if turns.get(&self.key).is_some_and(|turn| Arc::strong_count(turn) == 1) {
            turns.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn tasks_with_one_key_take_turns_and_leave_nothing_behind() {
        let turns = KeyedLock::default();
        let first = turns.take(1).await;
        let other = turns.take(2).await;
        let mut second = Box::pin(turns.take(1));
        assert!(tokio::time::timeout(Duration::ZERO, &mut second).await.is_err());
        let given_up = Box::pin(turns.take(1));
        drop(given_up);
        drop(first);
        let second = second.await;
        drop(second);
        drop(other);
        assert!(turns.in_progress.lock().is_empty());
    }
}
