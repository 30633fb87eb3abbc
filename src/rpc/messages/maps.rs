//! Calls about the cluster map: fetch a newer one, and vote on the next one (see `src/ring/decree.rs`).

use std::time::Duration;

use bytes::Bytes;
use tonic::Status;
use tonic::transport::Channel;

use super::disk::space_of;
use crate::proto::{self, decree_response::Kind, peer_client::PeerClient};
use crate::ring::aside::Completeness;
use crate::ring::decree::{Ballot, Reply};
use crate::ring::layout::{BadMap, ClusterMap, Member};
use crate::ring::release::ReleaseLevel;
use crate::types::disk::DiskSpace;
use crate::types::ids::{MapVersion, NodeId};
use crate::types::limits::MESSAGE_BYTES_MAX;

/// A step of the vote on the next cluster map, as a voter gets it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Decree {
    /// The voter should promise to accept nothing under lower ballots.
    Prepare {
        /// The version of the map that is to be decided.
        version: MapVersion,
        /// The ballot that the promise is for.
        ballot: Ballot,
    },
    /// The voter should accept this map.
    Accept {
        /// The version of the map that is to be decided.
        version: MapVersion,
        /// The ballot under which the map is proposed.
        ballot: Ballot,
        /// The proposed map, encoded.
        map: Bytes,
    },
    /// The voter learns that this map is decided.
    Learn {
        /// The decided map, encoded.
        map: Bytes,
    },
}

impl Decree {
    fn into_wire(self) -> proto::DecreeRequest {
        let vote = |version: MapVersion, ballot: Ballot, map: Bytes| proto::DecreeRequest {
            version: version.0,
            ballot_round: ballot.round,
            ballot_node: ballot.node.to_string(),
            map,
            decided: false,
        };
        if let Decree::Accept { map, .. } | Decree::Learn { map } = &self {
            assert!(!map.is_empty(), "without its map, the message would ask for a promise");
        }
        match self {
            Decree::Prepare { version, ballot } => vote(version, ballot, Bytes::new()),
            Decree::Accept { version, ballot, map } => vote(version, ballot, map),
            Decree::Learn { map } => proto::DecreeRequest { map, decided: true, ..Default::default() },
        }
    }

    /// Decodes a step of the vote. If it is not valid, returns the reason.
    pub fn read(request: proto::DecreeRequest) -> Result<Decree, String> {
        if request.decided {
            return match request.map.is_empty() {
                true => Err("map: is missing".into()),
                false => Ok(Decree::Learn { map: request.map }),
            };
        }
        let node = request.ballot_node.parse().map_err(|bad| format!("ballot_node: {bad}"))?;
        let ballot = Ballot { round: request.ballot_round, node };
        let version = MapVersion(request.version);
        Ok(match request.map.is_empty() {
            true => Decree::Prepare { version, ballot },
            false => Decree::Accept { version, ballot, map: request.map },
        })
    }
}

fn client(channel: Channel) -> PeerClient<Channel> {
    PeerClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// Why a call about the cluster map has no result.
#[derive(Debug, thiserror::Error)]
pub enum CallError {
    /// A node of this release can't run beside the answering node (rule 4 of `src/ring/release.rs`).
    #[error(
        "the cluster has format level {0}, which is too low for a rolling upgrade, and its node runs an older \
         release. Upgrade all nodes by a full stop: see docs/upgrading.md"
    )]
    OldCluster(ReleaseLevel),
    /// The node did not answer in time.
    #[error("no answer")]
    Late,
    /// The node answered with an error.
    #[error("{0}")]
    Failed(Box<Status>),
    /// The answer of the node is not valid.
    #[error("the answer makes no sense")]
    Nonsense,
    /// The map in the answer is damaged.
    #[error("{0}")]
    BadMap(#[from] BadMap),
}

/// Sends a step of the vote to another node.
pub async fn send_decree(channel: Channel, decree: Decree, within: Duration) -> Result<Reply, CallError> {
    let mut client = client(channel);
    let answer = tokio::time::timeout(within, client.decree(decree.into_wire())).await;
    let answer =
        answer.map_err(|_| CallError::Late)?.map_err(|status| CallError::Failed(Box::new(status)))?;
    reply_of_wire(answer.into_inner()).ok_or(CallError::Nonsense)
}

/// What another node says about its cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PulledMap {
    /// The cluster map, if it is newer than that of the asking node.
    pub map: Option<ClusterMap>,
    /// The name of the cluster. Empty if the other node does not know it.
    pub cluster_name: String,
}

/// Fetches the cluster map of another node, if it is newer than the version `have`.
pub async fn pull_map(channel: Channel, have: MapVersion, within: Duration) -> Result<PulledMap, CallError> {
    let request = proto::PullMapRequest { have_version: have.0, ..Default::default() };
    let proto::PullMapResponse { map, cluster_name, release_level, .. } =
        pull(channel, request, within).await?;
    let map = if map.is_empty() { None } else { Some(ClusterMap::decode(&map)?) };
    if let Some(map) = &map
        && map.needs_full_stop(false)
        && release_level < ReleaseLevel::NEWEST.0
    {
        return Err(CallError::OldCluster(map.level));
    }
    Ok(PulledMap { map, cluster_name })
}

/// Fetches the map of another node, and what that node says about its own data.
pub async fn ask_completeness(
    channel: Channel,
    within: Duration,
) -> Result<(ClusterMap, Option<(NodeId, Completeness)>), CallError> {
    let request = proto::PullMapRequest { ask_completeness: true, ..Default::default() };
    let proto::PullMapResponse { map, node_id, incomplete, .. } = pull(channel, request, within).await?;
    let completeness = if incomplete.is_empty() { Ok(()) } else { Err(incomplete) };
    Ok((ClusterMap::decode(&map)?, node_id.parse().ok().map(|node| (node, completeness))))
}

async fn pull(
    channel: Channel,
    request: proto::PullMapRequest,
    within: Duration,
) -> Result<proto::PullMapResponse, CallError> {
    let request = proto::PullMapRequest { release_level: ReleaseLevel::NEWEST.0, ..request };
    let answer =
        tokio::time::timeout(within, client(channel).pull_map(request)).await.map_err(|_| CallError::Late)?;
    Ok(answer.map_err(|status| CallError::Failed(Box::new(status)))?.into_inner())
}

/// A node that asks to become a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Newcomer {
    /// What the cluster map will say about it.
    pub member: Member,
    /// The level of its release.
    pub level: ReleaseLevel,
    /// The space on its disk; `None` if it is not known.
    pub disk: Option<DiskSpace>,
}

/// Asks a member of a cluster to stage a node as a new member.
pub async fn ask_to_join(channel: Channel, newcomer: &Newcomer, within: Duration) -> Result<(), CallError> {
    let mut client = client(channel);
    let Newcomer { member, level, disk } = newcomer;
    let request = proto::JoinRequest {
        node_id: member.id.to_string(),
        name: member.name.clone(),
        zone: member.zone.clone(),
        address: member.address.clone(),
        release_level: level.0,
        disk_size: disk.map_or(0, |disk| disk.size),
        disk_free: disk.map_or(0, |disk| disk.free),
    };
    let answer = tokio::time::timeout(within, client.join(request)).await.map_err(|_| CallError::Late)?;
    answer.map_err(|status| CallError::Failed(Box::new(status)))?;
    Ok(())
}

/// Decodes the node that asks to become a member. If its id is not valid, returns the reason. The cluster map checks the
/// rest.
pub fn newcomer_of(request: proto::JoinRequest) -> Result<Newcomer, String> {
    let proto::JoinRequest { node_id, name, zone, address, release_level, disk_size, disk_free } = request;
    let id = node_id.parse().map_err(|bad| format!("node_id: {bad}"))?;
    Ok(Newcomer {
        member: Member { id, name, zone, weight: 1, address },
        level: ReleaseLevel::of_wire(release_level),
        disk: space_of(disk_size, disk_free),
    })
}

/// Encodes the answer of a voter to a step of the vote.
pub fn reply_to_wire(reply: Reply) -> proto::DecreeResponse {
    let kind = match reply {
        Reply::Promise(accepted) => {
            let (ballot, map) = accepted.unzip();
            let is_told = map.as_ref().is_none_or(|map| !map.is_empty());
            assert!(is_told, "a voter would deny that it has accepted a map, and another one could win");
            Kind::Promise(proto::Promise {
                ballot_round: ballot.map_or(0, |b| b.round),
                ballot_node: ballot.map_or(String::new(), |b| b.node.to_string()),
                map: map.unwrap_or_default(),
            })
        }
        Reply::Accepted => Kind::Accepted(true),
        Reply::Rejected(round) => Kind::RejectedRound(round),
        Reply::Decided(map) => Kind::Decided(map),
        Reply::Behind(version) => Kind::Behind(version.0),
    };
    proto::DecreeResponse { kind: Some(kind) }
}

fn reply_of_wire(response: proto::DecreeResponse) -> Option<Reply> {
    Some(match response.kind? {
        Kind::Promise(promise) if promise.map.is_empty() => Reply::Promise(None),
        Kind::Promise(promise) => {
            let ballot = Ballot { round: promise.ballot_round, node: promise.ballot_node.parse().ok()? };
            Reply::Promise(Some((ballot, promise.map)))
        }
        Kind::Accepted(_) => Reply::Accepted,
        Kind::RejectedRound(round) => Reply::Rejected(round),
        Kind::Decided(map) => Reply::Decided(map),
        Kind::Behind(version) => Reply::Behind(MapVersion(version)),
    })
}
