//! Makes this node a member of a cluster that runs already.
//!
//! A node with `bootstrap.join` in its configuration fetches the cluster map from one of the listed nodes. If the map
//! does not have the node, it asks to be staged as a new member, and waits until that is committed. Then it
//! starts with the new map, like any other node.
//!
//! `src/ring/candidacy.rs` decides when it asks. With each request it tells how much space its disk has, so that `quoral
//! cluster plan` can say whether that is enough.
//!
//! If the cluster uses formats that the release of this node can't read, the node ends with an error, and changes nothing.
//!
//! While the node waits, it accepts connections on its port for nodes, and closes them at once. So `quoral cluster plan`
//! can say whether the node is reached at its address.
//!
//! Caveat: its other ports are closed until then, and health checks fail.

use std::io;
use std::time::Duration;

use super::error::StartError;
use super::security::check_exposure;
use crate::machine::Machine;
use crate::net::transport::Listener;
use crate::node::config::Config;
use crate::node::host::env::Env;
use crate::node::host::progress::Progress;
use crate::ring::candidacy::{AFTER_CLEAR, Candidacy, Effect, Event};
use crate::ring::layout::{BadMap, ClusterMap, Member};
use crate::ring::release::ReleaseLevel;
use crate::ring::transition::plans::StagedChange;
use crate::ring::transition::staging::ClusterEdit;
use crate::rpc::link;
use crate::rpc::messages::maps::{CallError, Newcomer, PulledMap, ask_to_join, pull_map};
use crate::storage::Storage;
use crate::types::ids::{ClusterId, MapVersion, NodeId};
use crate::types::limits::CLUSTER_NAME_DEFAULT;

/// How long each peer request may take.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// How long the node waits before it asks again.
const PAUSE: Duration = Duration::from_millis(500);
/// How long a node that has data waits before it asks again to which cluster the listed nodes belong.
const PAUSE_WITH_DATA: Duration = Duration::from_secs(30);

/// What one of the listed nodes says about its cluster.
pub struct KnownCluster {
    /// The cluster map.
    pub map: ClusterMap,
    /// The name of the cluster. Empty if the node does not know it.
    pub cluster_name: String,
    /// The address of the node.
    contact: String,
}

/// The cluster that this node joins, with the id `me`. Waits until one of the listed nodes answers.
///
/// The node has no data directory yet. If the cluster would refuse the node, this fails, so that no directory is made
/// whose ids would be in the way of the next start.
pub async fn cluster_to_join(config: &Config, env: &Env, me: NodeId) -> Result<ClusterId, StartError> {
    let KnownCluster { map, contact, .. } = wait_for_map(config, env).await?;
    if let Some(wanted) = config.bootstrap.cluster_id.filter(|wanted| *wanted != map.cluster) {
        let found = map.cluster;
        return Err(StartError::NotTaken(format!(
            "{contact} belongs to cluster {found}, but bootstrap.cluster_id is {wanted}"
        )));
    }
    check_staged_change(config, &map, &as_member(config, me))?;
    Ok(map.cluster)
}

/// The newest map of the listed nodes. Waits until one of them answers.
pub async fn wait_for_map(config: &Config, env: &Env) -> Result<KnownCluster, StartError> {
    let mut has_warned = false;
    loop {
        if let Some(known) = newest_map(config, env, &mut has_warned).await? {
            return Ok(known);
        }
        env.tell(Progress::NotReady("starting: no node of bootstrap.join answers yet".into()));
        tokio::time::sleep(PAUSE).await;
    }
}

fn as_member(config: &Config, id: NodeId) -> Member {
    Member {
        id,
        name: config.node.name.clone(),
        zone: config.cluster.zone().unwrap_or(&config.node.zone).to_owned(),
        weight: 1,
        address: config.listen.advertised_peer(),
    }
}

/// Fails if a node is no member, and can't be staged as one.
fn check_staged_change(config: &Config, map: &ClusterMap, member: &Member) -> Result<(), StartError> {
    if map.member(member.id).is_some() {
        return Ok(());
    }
    check_ban(map, member.id)?;
    let Err(refusal) = map.edited(&ClusterEdit::Stage(StagedChange::Add(member.clone())), None) else {
        return Ok(());
    };
    // The node does not take the id by itself, because a copied configuration file looks the same as a lost disk.
    let is_alike = |known: &&Member| known.address == member.address || known.name == member.name;
    let advice = match map.known_nodes().find(is_alike) {
        Some(Member { id, name, .. }) if config.node.id == NodeId::UNSET => {
            format!(". If this node is {name}, and has lost its disk, set node.id = \"{id}\"")
        }
        _ => String::new(),
    };
    Err(StartError::NotTaken(format!("{refusal}{advice}")))
}

fn check_ban(map: &ClusterMap, me: NodeId) -> Result<(), StartError> {
    match map.banned.contains(&me) {
        true => Err(StartError::NotTaken(format!("the id {me} was removed for good"))),
        false => Ok(()),
    }
}

/// Asks `cluster`, for which the data directory was made, to take this node as a member, and waits until that is decided.
/// Returns the cluster with the map that says so.
pub async fn wait_for_membership(
    config: &Config,
    env: &Env,
    cluster: ClusterId,
    storage: &dyn Storage,
) -> Result<KnownCluster, StartError> {
    let me = config.node.id;
    let member = as_member(config, me);
    let at = config.listen.peer;
    let port = |error: io::Error| StartError::Port { field: "listen.peer", at, error: error.to_string() };
    let mut listener = env.network.listen(at).await.map_err(port)?;
    let mut has_warned = false;
    let mut has_asked = false;
    let mut candidacy = Candidacy::default();
    let mut effects = Vec::new();
    let mut last_map = None;
    env.tell(Progress::NotReady("starting: it asks the nodes of bootstrap.join to take it".into()));
    loop {
        let mut known = newest_map(config, env, &mut has_warned).await?;
        if let (None, Some(last)) = (&known, &last_map) {
            known = map_of_members(config, env, last).await;
        }
        if let Some(known) = known {
            let KnownCluster { map, contact, .. } = &known;
            last_map = Some(map.clone());
            if map.cluster != cluster {
                let found = map.cluster;
                return Err(StartError::NotTaken(format!(
                    "{contact} belongs to cluster {found}, but node.data_dir was made for cluster {cluster}"
                )));
            }
            // This comes before the request, so that the cluster gets no member that can't start.
            check_exposure(config, map)?;
            if map.member(me).is_some() {
                return Ok(known);
            }
            check_ban(map, me)?;
            let is_staged = map
                .plans
                .staged
                .iter()
                .any(|change| matches!(change, StagedChange::Add(node) if node.id == me));
            if is_staged {
                env.tell(Progress::Staged);
            }
            candidacy.step(env.clock.mono(), Event::Looked { is_staged }, &mut effects);
            for effect in std::mem::take(&mut effects) {
                if effect == Effect::TellCleared {
                    has_asked = false;
                    tracing::warn!(
                        again_in = AFTER_CLEAR.as_secs(),
                        "an operator has cleared the staged changes; this node asks again later. Stop it if it should not \
                         join"
                    );
                    continue;
                }
                let disk = storage.disk_space();
                let newcomer = Newcomer { member: member.clone(), level: ReleaseLevel::NEWEST, disk };
                match ask(env, contact, &newcomer).await {
                    Ok(()) if std::mem::replace(&mut has_asked, true) => {}
                    Ok(()) => tracing::info!(
                        "this node is staged as a new member; it waits until that is committed: see `quoral cluster plan`"
                    ),
                    Err(CallError::Failed(status)) if status.code() == tonic::Code::InvalidArgument => {
                        return Err(StartError::NotTaken(status.message().to_owned()));
                    }
                    Err(error) => {
                        tracing::warn!(%contact, %error, "the cluster can't stage this node yet");
                        candidacy.step(env.clock.mono(), Event::Failed, &mut effects);
                    }
                }
            }
        }
        let _ = tokio::time::timeout(PAUSE, close_all(&mut *listener)).await;
    }
}

/// The newest map of the members in `last`. The listed nodes may have died since, and the change waits for this node.
async fn map_of_members(config: &Config, env: &Env, last: &ClusterMap) -> Option<KnownCluster> {
    let mut config = config.clone();
    config.bootstrap.join = last.layout.members.iter().map(|member| member.address.clone()).collect();
    let known = newest_map(&config, env, &mut true).await.ok()??;
    (known.map.cluster == last.cluster && last.origin().may_become(known.map.founding())).then_some(known)
}

/// Accepts connections, and closes them.
async fn close_all(listener: &mut dyn Listener) {
    loop {
        if listener.accept().await.is_err() {
            // There may be too many open files.
            tokio::time::sleep(PAUSE).await;
        }
    }
}

async fn ask(env: &Env, contact: &str, newcomer: &Newcomer) -> Result<(), CallError> {
    let channel = link::channel(env.network.clone(), contact).map_err(|_| CallError::Nonsense)?;
    ask_to_join(channel, newcomer, ANSWER_WITHIN).await
}

/// What went wrong with a request to another node, for people.
fn problem_of(error: &CallError) -> String {
    match error {
        CallError::Failed(status) if status.code() == tonic::Code::Unimplemented => {
            "a server answers there, but not on the port for nodes: give the port of its listen.peer, usually 7401".into()
        }
        CallError::Failed(status) => link::LinkError::broken(&**status).to_string(),
        error => error.to_string(),
    }
}

/// If this release does not fit the level of the cluster, says why.
fn too_old(error: &CallError) -> Option<String> {
    match error {
        CallError::Failed(status) => {
            (status.code() == tonic::Code::FailedPrecondition).then(|| status.message().to_owned())
        }
        CallError::BadMap(bad @ (BadMap::Version(_) | BadMap::Level(_))) => Some(bad.to_string()),
        CallError::OldCluster(_) => Some(error.to_string()),
        CallError::BadMap(_) | CallError::Late | CallError::Nonsense => None,
    }
}

/// Refuses a cluster that has another name than the configuration says. The default name stands for any.
fn check_name(config: &Config, contact: &str, found: &str) -> Result<(), StartError> {
    let wanted = &config.bootstrap.cluster;
    if found.is_empty() || wanted == found || wanted == CLUSTER_NAME_DEFAULT {
        return Ok(());
    }
    Err(StartError::NotTaken(format!(
        "{contact} belongs to the cluster {found:?}, but bootstrap.cluster is {wanted:?}"
    )))
}

/// Says in the log if this node's data belongs to another cluster than the listed nodes. Such a node does not join them,
/// because that would mix the data of two clusters. Only the ids of the clusters count here: a wrong name in the
/// configuration must not lead to the advice to delete data.
pub async fn warn_of_own_data(config: Config, env: Env, own: ClusterId) {
    if !config.bootstrap.join.is_empty() {
        let (contact, theirs) = cluster_of_contacts(&config.bootstrap.join, &env).await;
        if theirs != own {
            let data_dir = config.node.data_dir.display();
            tracing::warn!(
                "bootstrap.join has no effect: {contact} belongs to cluster {theirs}, but this node has data of cluster \
                 {own}. To join, stop this node, delete {data_dir} if nobody needs its data, and start the node again"
            );
        }
    }
    std::future::pending().await
}

/// The cluster of the first listed node that answers, and the node's address.
async fn cluster_of_contacts(contacts: &[String], env: &Env) -> (String, ClusterId) {
    loop {
        for contact in contacts {
            let Ok(channel) = link::channel(env.network.clone(), contact) else { continue };
            let answer = pull_map(channel, MapVersion(0), ANSWER_WITHIN).await;
            if let Ok(PulledMap { map: Some(map), .. }) = answer {
                return (contact.clone(), map.cluster);
            }
        }
        tokio::time::sleep(PAUSE_WITH_DATA).await;
    }
}

/// The newest map of the listed nodes, with the node that has it. Returns `None` if none of them answers.
pub async fn newest_map(
    config: &Config,
    env: &Env,
    has_warned: &mut bool,
) -> Result<Option<KnownCluster>, StartError> {
    let mut newest: Option<KnownCluster> = None;
    let mut problems = Vec::new();
    for contact in &config.bootstrap.join {
        let answer = match link::channel(env.network.clone(), contact) {
            Ok(channel) => match pull_map(channel, MapVersion(0), ANSWER_WITHIN).await {
                Ok(answer) => Ok(answer),
                Err(error) => match too_old(&error) {
                    Some(why) => return Err(StartError::NotTaken(why)),
                    None => Err(problem_of(&error)),
                },
            },
            Err(error) => Err(error.to_string()),
        };
        match answer {
            Ok(PulledMap { map, cluster_name }) => {
                check_name(config, contact, &cluster_name)?;
                let is_newer =
                    |map: &ClusterMap| newest.as_ref().is_none_or(|known| known.map.version < map.version);
                if let Some(map) = map.filter(is_newer) {
                    newest = Some(KnownCluster { map, cluster_name, contact: contact.clone() });
                }
            }
            Err(problem) => problems.push(format!("{contact}: {problem}")),
        }
    }
    if newest.is_none() && !std::mem::replace(has_warned, true) {
        let problems = problems.join(", ");
        tracing::warn!(problems, "no node of bootstrap.join answers yet; this node goes on asking");
    }
    Ok(newest)
}
