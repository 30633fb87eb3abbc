//! Chooses the endpoints of a request: that of its next attempt, and whether a second one may be asked.
//!
//! This code collects what the client knows about its endpoints. The rules are in `route.rs` and `hedge.rs`.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::client::Client;
use crate::endpoint::Endpoint;
use crate::hedge::{Hedging, Silence};
use crate::op::Op;
use crate::route::{Candidate, Health, RoutingKey, pick_near};
use crate::tries::Tries;

impl Client {
    /// Chooses the endpoint for the next attempt.
    pub(crate) fn choose_endpoint(
        &self,
        op: Op,
        key: Option<RoutingKey<'_>>,
        turn: usize,
        tries: &Tries,
    ) -> Arc<Endpoint> {
        let now = Instant::now();
        let endpoints = self.known_endpoints();
        let table = self.table();
        let mut homes = key.map(|key| table.home_addresses(key)).unwrap_or_default();
        if op == Op::Read && !homes.is_empty() {
            // Reads take turns among the home replicas. Writes all prefer the first one.
            let first = turn % homes.len();
            homes.rotate_left(first);
        }
        let candidate = |endpoint: &Arc<Endpoint>| Candidate {
            health: endpoint.health(now),
            tries: tries.of(endpoint),
            is_connected: endpoint.is_connected(),
            is_configured: endpoint.is_configured,
            home_rank: endpoint.rank_in(&homes),
        };
        let candidates: Vec<Candidate> = endpoints.iter().map(candidate).collect();
        for (endpoint, candidate) in endpoints.iter().zip(&candidates) {
            let is_home = candidate.home_rank.is_some();
            if is_home && !candidate.is_connected && candidate.health == Health::Healthy {
                // This request does not wait for the connection, but the next ones can use it.
                self.nodes().probe(endpoint);
            }
        }
        // An order that the user has chosen counts more than the distances.
        let distance =
            |index: usize| if self.settings().in_order { None } else { endpoints[index].distance() };
        // There is always a candidate, by invariant 3 of `client.rs`.
        endpoints[pick_near(&candidates, distance, turn).unwrap_or(0)].clone()
    }

    /// Whether an endpoint is left that was tried less often than another and is not known to be unreachable.
    pub(crate) fn has_untried_endpoint(&self, tries: &Tries) -> bool {
        let now = Instant::now();
        let round = tries.most();
        let is_left =
            |endpoint: &Arc<Endpoint>| tries.of(endpoint) < round && !endpoint.has_refused_lately(now);
        self.known_endpoints().iter().any(is_left)
    }

    /// Decides whether a request that was `sent` to the `first` endpoint may go to the `other` one too. If the hedge is not free,
    /// this takes one retry from the budget. If there may be no hedge now, the error is the time after which to decide again.
    pub(crate) fn allow_hedge(
        &self,
        first: &Endpoint,
        other: &Endpoint,
        sent: Instant,
        time_total: Duration,
        Hedging { patience, is_large }: Hedging,
    ) -> Result<(), Duration> {
        let now = Instant::now();
        // The first node may be far, or may wait for a far replica.
        let farthest = self.known_endpoints().iter().filter_map(|endpoint| endpoint.distance()).max();
        let due = sent + patience + (2 * farthest.unwrap_or_default()).min(time_total / 3);
        if now < due {
            return Err(due - now);
        }
        let since = first.answered_at().map_or(sent, |at| at.max(sent));
        let silence =
            Silence { patience, length: now - since, has_other_answered: other.answered_at() > Some(since) };
        if first.traffic.is_moving(sent, is_large, first.answered_at(), now) {
            return Err(patience.max(Duration::from_millis(1)));
        }
        let is_useful = other.address != first.address && other.health(now) == Health::Healthy;
        if !is_useful {
            // The name of the silent node may have other addresses.
            self.nodes().begin_rounds();
        } else if silence.is_hedge_free() || self.budget().spend_on_hedge() {
            tracing::debug!(node = &*first.address, "a request is also sent to another node");
            return Ok(());
        }
        Err(silence.next_decision())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client whose endpoints are 80 ms away and near. It makes no connection.
    fn stretched(in_order: bool) -> Client {
        let builder = Client::builder().endpoints(["127.0.0.1:1", "127.0.0.1:2"]).in_order(in_order);
        let client = builder.connect_lazy().expect("addresses");
        for (endpoint, took_ms) in client.known_endpoints().iter().zip([80, 1]) {
            for _ in 0..3 {
                endpoint.note_round_trip(Duration::from_millis(took_ms));
            }
        }
        client
    }

    #[tokio::test]
    async fn a_request_stays_near_unless_the_user_has_chosen_the_order() {
        let chosen = |client: Client| client.choose_endpoint(Op::Read, None, 0, &Tries::default());
        assert_eq!(&*chosen(stretched(false)).address, "127.0.0.1:2");
        assert_eq!(&*chosen(stretched(true)).address, "127.0.0.1:1");
    }

    #[tokio::test(start_paused = true)]
    async fn a_hedge_waits_for_two_more_round_trips_to_the_farthest_node() {
        let client = stretched(false);
        let endpoints = client.known_endpoints();
        let sent = Instant::now();
        let patience = Duration::from_millis(75);
        let allow = |total_ms| {
            let time_total = Duration::from_millis(total_ms);
            client.allow_hedge(&endpoints[1], &endpoints[0], sent, time_total, Hedging::new(patience, 0))
        };
        tokio::time::advance(patience).await;
        assert_eq!(allow(300), Err(Duration::from_millis(100)), "a third of a short timeout");
        assert_eq!(allow(5_000), Err(Duration::from_millis(160)));
        tokio::time::advance(Duration::from_millis(160)).await;
        assert_eq!(allow(5_000), Ok(()));
    }
}
