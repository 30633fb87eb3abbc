//! Damaged records, which a node must heal from the other replicas while clients use their keys.
//!
//! Like a lost disk, this begins only when all members are ready, and `stop` waits until all is healed.

use std::collections::BTreeSet;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use tokio::time::{Instant, sleep};

use super::fault::{Act, Fault, Needs};
use super::victims::{names, no_node};
use crate::client::{Client, Params};
use crate::cluster::commit_log::CommitLog;
use crate::cluster::{Cluster, READY_WITHIN};
use crate::edn::Edn;
use crate::system::Error;
use crate::system::command::blocking;
use crate::workload::{KEY_PREFIX, KEYSPACE, Settings};

/// How many keys are damaged at most.
const KEYS: usize = 12;
const POLL: Duration = Duration::from_millis(200);

/// `damage`: a node is killed, the records that it has written last are damaged, and it starts again.
#[derive(Debug, Default)]
pub struct Damage {
    node: Option<usize>,
    keys: Vec<String>,
}

pub(super) fn inspector(cluster: &Cluster) -> Result<Client, Error> {
    let operator = cluster.operator_credentials();
    Client::new(&cluster.endpoints(), &operator, &operator).map_err(|error| Error::Unable(error.to_string()))
}

fn params(key: &str) -> Params {
    Params {
        keyspace: KEYSPACE.into(),
        key: key.into(),
        timeout: Duration::from_secs(5),
        ..Params::default()
    }
}

/// Damages records of a killed node, and returns their keys.
async fn damage(cluster: &Cluster, node: usize) -> Result<Vec<String>, Error> {
    let failed = |error| Error::io("a commit log", error);
    let data = cluster.nodes()[node].data_from_outside();
    let log = blocking(move || CommitLog::read(&data).map_err(failed)).await?;
    let mut distinct = BTreeSet::new();
    let latest: Vec<&str> =
        log.keys().filter(|key| key.starts_with(KEY_PREFIX) && distinct.insert(*key)).take(KEYS).collect();
    let client = inspector(cluster)?;
    let witness = cluster.active().pop().ok_or_else(no_node)?;
    let mut keys = Vec::new();
    for key in latest {
        let homes = client.homes(witness, &params(key)).await;
        // The only copy of an unfinished write can't be healed.
        let has_copy = homes.iter().any(|home| !["?", "none", "damaged"].contains(&home.version.as_str()));
        if has_copy && homes.iter().any(|home| home.name == cluster.nodes()[node].name) {
            keys.push(key.to_owned());
        }
    }
    blocking(move || log.damage(&keys).map(|()| keys).map_err(failed)).await
}

impl Fault for Damage {
    fn name(&self) -> &'static str {
        "damage"
    }

    fn needs(&self) -> Needs {
        Needs { spares: true, ..Needs::default() }
    }

    fn suits(&self, workload: &Settings) -> Result<(), &'static str> {
        match workload.keyspace.w {
            _ if workload.drops_keyspace => Err("the keyspace is dropped while its records are healed"),
            0 | 1 => Err("a write with w = 1 is lost with its record"),
            _ => Ok(()),
        }
    }

    fn starts_first(&self) -> bool {
        true
    }

    fn start<'a>(&'a mut self, cluster: &'a mut Cluster, rng: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            cluster.settle().await?;
            let mut members = cluster.members();
            members.shuffle(rng);
            for node in members {
                cluster.kill(node).await;
                let keys = damage(cluster, node).await;
                cluster.start_node(node).await?;
                self.keys = keys?;
                if !self.keys.is_empty() {
                    self.node = Some(node);
                    return Ok(Edn::map([
                        ("nodes", names(cluster, &[node])),
                        ("keys", Edn::vector(self.keys.clone())),
                    ]));
                }
                cluster.settle().await?;
            }
            Err(Error::Unable("no commit log has a record".into()))
        })
    }

    fn stop<'a>(&'a mut self, cluster: &'a mut Cluster, _: &'a mut StdRng) -> Act<'a> {
        Box::pin(async move {
            let Some(node) = self.node.take() else { return Ok(Edn::Map(Vec::new())) };
            cluster.settle().await?;
            let client = inspector(cluster)?;
            let name = &cluster.nodes()[node].name;
            let end = Instant::now() + READY_WITHIN;
            let mut is_scrubbing = false;
            for key in &self.keys {
                loop {
                    let homes = client.homes(node, &params(key)).await;
                    if homes
                        .iter()
                        .any(|home| home.name == *name && home.version != "?" && home.version != "damaged")
                    {
                        break;
                    }
                    if Instant::now() > end {
                        return Err(Error::Unable(format!("{name} does not heal {key}: {homes:?}")));
                    }
                    // No client may have met the damage.
                    is_scrubbing = is_scrubbing || cluster.operator().scrub(node, name).await.is_ok();
                    sleep(POLL).await;
                }
            }
            let nodes = cluster.operator().status(node).await.unwrap_or_default().nodes;
            let damage =
                nodes.into_iter().find(|status| status.name == *name).and_then(|status| status.damage);
            Ok(Edn::map([("quarantined", damage.map_or(Edn::Nil, |damage| damage.quarantined.into()))]))
        })
    }
}
