//! One answer for all viewers, so that more viewers cause no more requests between the nodes.

use std::time::Duration;

use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::ring::layout::ClusterMap;

/// For how long an answer is reused. The time grows like the work of gathering, which keeps the page's share of a core about
/// constant. Each node reports on each partition, and is judged for each keyspace.
pub fn lifetime(map: &ClusterMap) -> Duration {
    let nodes = map.layout.members.len() as u64;
    let keyspaces = map.keyspaces.len() as u64;
    let for_node = 40_000 + 30 * keyspaces + 4 * u64::from(map.partitions.count());
    Duration::from_micros(1_000_000 + 2_000 * keyspaces + nodes * for_node)
}

/// The last answer, and when it was complete.
pub struct Shared<T>(Mutex<Option<(Instant, T)>>);

impl<T: Clone> Shared<T> {
    pub fn empty() -> Shared<T> {
        Shared(Mutex::new(None))
    }

    /// Runs `gather` only if the last answer is too old. Viewers that come meanwhile wait for its result.
    pub async fn get(&self, lifetime: Duration, gather: impl Future<Output = T>) -> T {
        let mut last = self.0.lock().await;
        if let Some((_, answer)) = last.as_ref().filter(|(at, _)| at.elapsed() < lifetime) {
            return answer.clone();
        }
        let answer = gather.await;
        *last = Some((Instant::now(), answer.clone()));
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn viewers_share_an_answer_until_it_is_old() {
        const SECOND: Duration = Duration::from_secs(1);
        let shared = Shared::empty();
        let view = |answer: u32| {
            shared.get(SECOND, async move {
                tokio::time::sleep(3 * SECOND).await;
                answer
            })
        };
        assert_eq!(tokio::join!(view(1), view(2)), (1, 1));
        assert_eq!(view(3).await, 1);
        tokio::time::sleep(SECOND).await;
        assert_eq!(view(4).await, 4);
    }
}
