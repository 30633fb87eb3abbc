//! Flipped bits in the files of one node after the other. The only help that a node gets is a start after it was stopped.
//!
//! A turn ends when its node is whole, so that two nodes are never damaged together. Only a start reads the files that are no tables.
//! If one of them was hit while the node ran, `stop` therefore kills and starts the node.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep};

use super::ballast::Ballast;
use super::damage::{Damage, inspector};
use super::fault::{Act, Fault, Needs};
use super::victims::names;
use crate::cluster::{Cluster, READY_WITHIN, bits};
use crate::edn::Edn;
use crate::system::Error;
use crate::system::command::blocking;
use crate::workload::Settings;

const POLL: Duration = Duration::from_millis(200);
/// The first pass may have begun before the damage, the second one finds it, and by the end of the third one the node has acted.
const PASSES: usize = 3;
/// The kinds of healing, and what a node logs for each.
const HEALINGS: [(&str, &str); 8] = [
    ("files-replaced", "a damaged file of the storage engine was replaced"),
    ("ranges-refilled", "all lost ranges of records are healed"),
    ("records-restored", "a damaged record was restored"),
    ("other-keys-mended", "damaged keys that are no records"),
    ("restarted-itself", "this node starts again"),
    ("storage-set-aside", "the damaged storage was set aside"),
    ("identity-restored", "is restored from its copy"),
    ("stamps-refused", "the saved stamp cache is outdated or damaged"),
];

/// Adds a quick scrub and a small cache to the configuration of a workload.
#[must_use]
pub fn configured(config: &str) -> String {
    let (before, after) = config.split_once("[repair]\n").unwrap_or((config, ""));
    format!(
        "{before}\n[repair]\nscrub_interval_ms = 1500\nscrub_rate_bytes = 100000000\n{after}\n[storage]\ncache_bytes = 1048576\n"
    )
}

/// `flip`: one to three bits of a node's files are flipped, while it runs or after a kill or a clean stop.
#[derive(Debug, Default)]
pub struct Flip {
    ballast: Ballast,
    turns: usize,
    node: Option<usize>,
    needs_start: bool,
    /// What the reads right after the damage have found wrong. Only `stop` can report an anomaly.
    wrong: Option<Error>,
    flipped: bits::Hits,
}

/// Waits until the node has read all its tables since this call, and has healed what it found.
async fn wait_whole(cluster: &Cluster, node: usize) -> Result<(), Error> {
    let name = &cluster.nodes()[node].name;
    let end = Instant::now() + READY_WITHIN;
    let mut passes = 0;
    let mut since = Instant::now();
    loop {
        let waited = since.elapsed();
        if cluster.operator().scrubbed_ago(node, name).await.is_some_and(|ago| ago < waited) {
            passes += 1;
            since = Instant::now();
        }
        let nodes = cluster.operator().status(node).await.unwrap_or_default().nodes;
        let damage = nodes.into_iter().find(|status| status.name == *name).and_then(|status| status.damage);
        let is_sound =
            damage.is_some_and(|damage| damage.waiting + damage.lost_ranges == 0 && !damage.unreadable);
        let unready = cluster.unready(&[node]).await;
        if passes >= PASSES && is_sound && unready.is_empty() {
            return Ok(());
        }
        if Instant::now() > end {
            return Err(Error::Unable(format!(
                "{name} is not whole after {passes} scrubs: {damage:?} {unready:?}"
            )));
        }
        sleep(POLL).await;
    }
}

impl Fault for Flip {
    fn name(&self) -> &'static str {
        "flip"
    }

    fn needs(&self) -> Needs {
        Needs { spares: true, scrub: true, ..Needs::default() }
    }

    fn suits(&self, workload: &Settings) -> Result<(), &'static str> {
        Damage::default().suits(workload)
    }

    fn damages_tables(&self) -> bool {
        true
    }

    fn starts_first(&self) -> bool {
        true
    }

    fn start<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            cluster.settle().await?;
            let members = cluster.members();
            let node = members[self.turns % members.len()];
            let client = inspector(cluster)?;
            self.ballast.stir(&client, node, rng).await?;
            self.turns += 1;
            self.node = Some(node);
            let is_down = rng.random_bool(0.5);
            // Only a clean stop writes the file `stamps`.
            let is_clean =
                is_down && rng.random_bool(if self.flipped.contains_key("stamps") { 0.25 } else { 0.75 });
            if is_clean {
                cluster.terminate(node, READY_WITHIN).await;
            } else if is_down {
                cluster.kill(node).await;
            }
            let data = cluster.nodes()[node].data_from_outside();
            let count = rng.random_range(1..=3);
            let mut own = StdRng::seed_from_u64(rng.random());
            let mut hits = self.flipped.clone();
            let (flips, hits) = blocking(move || {
                let flips: Vec<_> =
                    (0..100).filter_map(|_| bits::flip(&data, &mut hits, &mut own)).take(count).collect();
                Ok((flips, hits))
            })
            .await?;
            self.flipped = hits;
            self.needs_start = !is_down && flips.iter().any(|flip| !flip.kind.starts_with("table"));
            cluster.start_node(node).await?;
            if flips.is_empty() {
                return Err(Error::Unable("no file was found".into()));
            }
            self.wrong = self.ballast.check(&client, node, false).await.err();
            let places = flips.iter().map(|flip| format!("{}: {}", flip.kind, flip.place));
            Ok(Edn::map([
                ("nodes", names(cluster, &[node])),
                ("killed", Edn::Bool(is_down && !is_clean)),
                ("stopped", Edn::Bool(is_clean)),
                ("bits", Edn::vector(places)),
            ]))
        })
    }

    fn stop<'a>(&'a mut self, cluster: &'a mut Cluster, _: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            let Some(node) = self.node.take() else { return Ok(Edn::Map(Vec::new())) };
            if self.needs_start {
                cluster.kill(node).await;
            }
            cluster.settle().await?;
            wait_whole(cluster, node).await?;
            self.wrong.take().map_or(Ok(()), Err)?;
            // Later turns write the keys anew, which would hide a lost copy from the check at the end.
            self.ballast.check_copies(&inspector(cluster)?, node).await?;
            self.ballast.check(&inspector(cluster)?, node, true).await?;
            Ok(Edn::map([("nodes", names(cluster, &[node]))]))
        })
    }

    fn finish<'a>(&'a self, cluster: &'a Cluster) -> Option<Act<'a>> {
        Some(Box::pin(async move {
            let members = cluster.members();
            for node in &members {
                wait_whole(cluster, *node).await?;
            }
            self.ballast.check_copies(&inspector(cluster)?, members[0]).await?;
            for node in &members {
                self.ballast.check(&inspector(cluster)?, *node, true).await?;
            }
            // A killed coordinator may have left a write on one replica, which the first comparison spreads.
            let repaired = cluster.operator().repair(members[0]).await?;
            let differing = cluster.operator().repair(members[0]).await?;
            if differing > 0 {
                return Err(Error::Unable(format!("{differing} records still differ after a repair")));
            }
            let logs: Vec<u8> = cluster
                .nodes()
                .iter()
                .flat_map(|node| std::fs::read(node.log()).unwrap_or_default())
                .collect();
            let logs = String::from_utf8_lossy(&logs);
            Ok(Edn::map([
                ("bits", Edn::map(self.flipped.iter().map(|(kind, count)| (*kind, Edn::from(*count))))),
                (
                    "healed",
                    Edn::map(
                        HEALINGS.map(|(kind, line)| (kind, Edn::from(logs.matches(line).count() as u64))),
                    ),
                ),
                ("left-to-repair", Edn::from(repaired)),
            ]))
        }))
    }
}
