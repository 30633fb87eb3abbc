//! Lets the healing of damage wait for the puts that this node coordinates.
//!
//! A put counts a replica's acknowledgement, even if that copy is damaged a moment later. So the healing must bring the write back. Another
//! replica gets it from the coordinator, which has stored it before it has sent it. But if the coordinator's own copy is damaged, the
//! others may not have stored the write yet. Healed from their older records, the coordinator would count a copy that it does not have.
//! So it first waits until its earlier puts have an outcome. One that has succeeded is on `w - 1` other replicas then.
//!
//! Caveat: only this node's puts are known here. So a copy that is damaged and healed can still be counted,
//! although it lacks the version, by a request that the healing does not wait for: a get or a repeated write
//! that is still spreading that version, or a put whose key changes owners. Until the next repair, a get can
//! then return the older version.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

/// The puts whose clients have no answer yet.
#[derive(Debug, Default)]
pub struct OpenPuts {
    /// Each put that has begun since the last wait has a clone. Nothing is sent: the channel closes with the last clone.
    newest: Mutex<OpenPut>,
    /// Waits run one after the other, because each sees only the puts since the one before.
    waiting: tokio::sync::Mutex<()>,
}

/// A put is open until this is dropped.
pub type OpenPut = Arc<watch::Sender<()>>;

impl OpenPuts {
    /// Call this before the put stores anything.
    pub fn open(&self) -> OpenPut {
        self.newest.lock().clone()
    }

    /// Waits for the puts that are open now, which end by their deadlines. New puts are not held up. If this future is dropped, later
    /// waits miss these puts.
    pub async fn wait(&self) {
        let _turn = self.waiting.lock().await;
        let mut earlier = std::mem::take(&mut *self.newest.lock()).subscribe();
        let _closed = earlier.changed().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_wait_ends_with_the_earlier_puts_although_new_ones_keep_coming() {
        let puts = OpenPuts::default();
        let earlier = puts.open();
        let mut first = Box::pin(puts.wait());
        let mut second = Box::pin(puts.wait());
        assert!(timeout(Duration::ZERO, &mut first).await.is_err());
        assert!(timeout(Duration::ZERO, &mut second).await.is_err());
        let later = puts.open();
        drop(earlier);
        assert!(timeout(Duration::ZERO, first).await.is_ok());
        drop(later);
        assert!(timeout(Duration::ZERO, second).await.is_ok());
    }
}
