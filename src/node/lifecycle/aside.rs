//! Replaces a storage whose commit log, manifest or own state is damaged. `src/ring/aside.rs` decides whether that is allowed.
//!
//! The damaged node can't greet the others, because it does not know its own starts and clock. So it asks as a newcomer does. After the
//! rename its directory looks like one whose storage was deleted: it gets a new disk id, and is refilled.
//!
//! Caveat: while a start waits for the other nodes, all ports are closed.
//!
//! An incomplete copy of a directory can count as damaged too: a commit log that ends in the middle of a record and lacks its file `synced`
//! is not trusted. Only the newest `storage.damaged` is kept. Its files are deleted at once if the free space is less than 1.25 times their
//! size plus 256 MiB, and later if the disk fills up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::task::JoinSet;

use super::error::StartError;
use crate::node::config::Config;
use crate::node::host::datadir::{DataDir, aside};
use crate::node::host::env::Env;
use crate::node::host::tasks::results_of;
use crate::ring::aside::{Obstacle, judge};
use crate::ring::layout::ClusterMap;
use crate::rpc::link;
use crate::rpc::messages::maps::ask_completeness;
use crate::types::ids::{ClusterId, NodeId};

const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const ASK_AGAIN: Duration = Duration::from_secs(1);

/// Where the other members of `map` are.
pub fn addresses(map: &ClusterMap, me: NodeId) -> Vec<String> {
    map.layout.members.iter().filter(|member| member.id != me).map(|member| member.address.clone()).collect()
}

/// All addresses of other nodes that are known without the storage.
pub fn contacts(config: &Config) -> Vec<String> {
    let bootstrap = &config.bootstrap;
    let listed = bootstrap.nodes.iter().filter(|node| node.id != config.node.id).map(|node| &node.address);
    let stored = aside::read_peers(&config.node.data_dir);
    let mut all: BTreeSet<&String> =
        listed.chain(&bootstrap.join).chain(&bootstrap.rejoin).chain(&stored).collect();
    let own = config.listen.advertised_peer();
    all.retain(|address| **address != own);
    all.into_iter().cloned().collect()
}

/// Asks the contacts once, and then the other members that their newest map names.
pub async fn ask(config: &Config, env: &Env, cluster: ClusterId) -> Result<(), Obstacle> {
    let mut next = contacts(config);
    let mut asked = BTreeSet::new();
    let mut newest: Option<ClusterMap> = None;
    let mut answers = BTreeMap::new();
    while !next.is_empty() {
        asked.extend(next.clone());
        let mut calls = JoinSet::new();
        for address in next {
            let channel = link::channel(env.network.clone(), &address).ok();
            calls.spawn(async move { ask_completeness(channel?, ANSWER_WITHIN).await.ok() });
        }
        for (map, answer) in results_of(calls).await.into_iter().flatten() {
            if map.cluster == cluster {
                answers.extend(answer.map(|(node, answer)| (node, (map.founding(), answer))));
                newest = newest.filter(|known| known.version >= map.version).or(Some(map));
            }
        }
        next = newest.as_ref().map(|map| addresses(map, config.node.id)).unwrap_or_default();
        next.retain(|address| !asked.contains(address));
    }
    if asked.is_empty() {
        return Err(Obstacle::Alone);
    }
    // A node without data knows only the map of its bootstrap list, which says nothing about today's members.
    let is_known = answers.values().any(|(_, answer)| answer.is_ok());
    let Some(map) = newest.filter(|map| is_known || !map.origin().is_first_map) else {
        let silent = asked.iter().map(|address| format!("no node of this cluster serves at {address}"));
        return Err(Obstacle::Incomplete(silent.collect()));
    };
    answers.retain(|_, (founding, _)| !map.origin().is_foreign(*founding));
    let answers = answers.into_iter().map(|(node, (_, answer))| (node, answer)).collect();
    judge(&map, config.node.id, &answers)
}

/// Waits until the closed storage may be set aside, and does it. Fails if waiting can't help.
pub async fn replace(config: &Config, env: &Env, dir: &DataDir, damage: String) -> Result<(), StartError> {
    let mut logged = None;
    while let Err(obstacle) = ask(config, env, dir.identity().cluster_id).await {
        if !matches!(obstacle, Obstacle::Incomplete(_)) {
            return Err(StartError::Irreplaceable { damage, obstacle });
        }
        if logged.as_ref() != Some(&obstacle) {
            tracing::error!(
                damage,
                "the storage is damaged. This node keeps it, and goes on asking until the other replicas are complete: {obstacle}"
            );
        }
        logged = Some(obstacle);
        tokio::time::sleep(ASK_AGAIN).await;
    }
    let failed = |error| StartError::Damaged(format!("{damage}. The storage can't be set aside: {error}"));
    let files = match aside::set_aside(&dir.path).map_err(failed)? {
        true => format!("are in {}", dir.path.join(aside::ASIDE).display()),
        false => "were deleted, because the disk has no room for two copies".to_owned(),
    };
    tracing::warn!(
        damage,
        "the damaged storage was set aside, and this node is refilled. The old files {files}"
    );
    Ok(())
}
