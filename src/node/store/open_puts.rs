//! Lets a refill or the healing of damage wait for the puts that this node coordinates.
//!
//! A put counts a replica's acknowledgement, even if that copy is lost a moment later. So the healing must bring the write back. But
//! no other replica may have stored it yet. Healed from their older records, the replica would count for a copy that it does not have.
//! So the healing first waits until the earlier puts of each replica have an outcome. One that has succeeded is on `w - 1` other replicas then.
//!
//! Caveat: a get or a repeated write that still spreads a version is not known here, and neither is a put whose coordinator is no owner any
//! more. These can count a copy that was lost and brought back meanwhile, although it lacks the version.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

/// The puts whose clients have no answer yet.
#[derive(Debug, Default)]
pub struct OpenPuts(Mutex<Generations>);

/// Each wait begins a new generation of puts. A generation is a channel on which nothing is sent: it closes with its last put.
#[derive(Debug, Default)]
struct Generations {
    newest: OpenPut,
    older: Vec<watch::Receiver<()>>,
}

/// A put is open until this is dropped.
pub type OpenPut = Arc<watch::Sender<()>>;

impl OpenPuts {
    /// Call this before the put stores anything.
    pub fn open(&self) -> OpenPut {
        self.0.lock().newest.clone()
    }

    /// Waits for the puts that are open now, which end by their deadlines. New puts and other waits are not held up.
    pub async fn wait(&self) {
        let open = {
            let mut generations = self.0.lock();
            let ending = std::mem::take(&mut generations.newest).subscribe();
            generations.older.push(ending);
            generations.older.retain(|generation| generation.has_changed().is_ok());
            generations.older.clone()
        };
        for mut generation in open {
            let _closed = generation.changed().await;
        }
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
        assert!(
            timeout(Duration::ZERO, second).await.is_ok(),
            "the second wait began before the later put too"
        );
        drop(later);
    }

    #[tokio::test(start_paused = true)]
    async fn a_wait_that_is_given_up_hides_no_put_from_the_next() {
        let puts = OpenPuts::default();
        let put = puts.open();
        assert!(timeout(Duration::ZERO, puts.wait()).await.is_err());
        assert!(timeout(Duration::ZERO, puts.wait()).await.is_err());
        drop(put);
        assert!(timeout(Duration::ZERO, puts.wait()).await.is_ok());
    }
}
