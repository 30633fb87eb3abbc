//! The storage keys whose versions this replica was found to hide, until `src/node/requests/unhide.rs` takes them.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// A key that finds no room is added by its next get.
const KEYS_MAX: usize = 1_024;

/// Each key is in here once, so a busy key does not crowd out the others.
#[derive(Debug, Default)]
pub struct HiddenKeys {
    keys: Mutex<BTreeSet<Vec<u8>>>,
    added: Notify,
}

impl HiddenKeys {
    pub(super) fn add(&self, storage_key: &[u8]) {
        let mut keys = self.keys.lock();
        if keys.len() < KEYS_MAX && keys.insert(storage_key.to_vec()) {
            self.added.notify_one();
        }
    }

    /// Waits until a key has been added since the last call.
    pub async fn added(&self) {
        self.added.notified().await;
    }

    /// Removes and returns all keys.
    pub fn take(&self) -> BTreeSet<Vec<u8>> {
        std::mem::take(&mut self.keys.lock())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_key_leaves_room_for_others_up_to_the_limit() {
        let hidden = HiddenKeys::default();
        for number in 0..2 * KEYS_MAX {
            hidden.add(b"busy");
            hidden.add(&number.to_be_bytes());
        }
        assert_eq!((hidden.take().len(), hidden.take().len()), (KEYS_MAX, 0));
    }
}
