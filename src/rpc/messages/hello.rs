//! The greeting. Before a node asks another one for anything, it says which node it is and which data it has, and which
//! protocols it speaks (`src/ring/release.rs`).

use bytes::Bytes;

use crate::proto;
use crate::ring::release::{RELEASE, ReleaseLevel, Spoken};
use crate::types::ids::{
    ClusterId, DiskId, FoundingId, Incarnation, LayoutVersion, MapVersion, NodeId, Nonce,
};
use crate::types::time::{Mono, WallMs};
use crate::version::hlc::Stamp;
use crate::version::median::Clocks;

/// The most bytes of a release's name that are kept.
const RELEASE_BYTES: usize = 32;

/// The greeting of a node, which is its first message on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hello {
    /// The cluster that the greeting node belongs to.
    pub cluster: ClusterId,
    /// The founding id in its cluster map. The first map has none.
    pub founding: Option<FoundingId>,
    /// The id of the greeting node.
    pub node: NodeId,
    /// The id of the node's data directory.
    pub disk: DiskId,
    /// The two parts of the rank of that directory (`src/ring/disks.rs`).
    pub joined: MapVersion,
    pub born: Option<Incarnation>,
    /// A random number that names this run of the node's process.
    pub nonce: Nonce,
    /// The incarnation of the node's data. A node begins a new one when its data may be lost.
    pub incarnation: Incarnation,
    /// How many times a node has been started on this data directory.
    pub starts: u64,
    /// The node that the greeting is meant for.
    pub expected: NodeId,
    /// The bound of the node's hybrid logical clock that was on its disk at this start. 0 if the disk may not
    /// have kept it.
    pub durable_clock: Stamp,
    /// Whether no cluster has accepted this incarnation of the node's data yet.
    pub is_new: bool,
    /// The protocols that the node speaks.
    pub spoken: Spoken,
}

/// Why a greeting is refused.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct HelloRefusal {
    /// The reason in words, for people.
    pub reason: String,
    /// Whether the refusal is final, so that trying again is useless.
    pub is_final: bool,
    /// Whether the node's data directory has fewer starts than the known one.
    pub is_older_copy: bool,
    /// Whether the node's data directory may never serve again.
    pub is_retired: bool,
    /// If given, the node will be accepted when it begins a new incarnation of its data above this one.
    pub renew_above: Option<Incarnation>,
}

impl HelloRefusal {
    /// A refusal after which the node may be accepted later.
    pub fn for_now(reason: impl Into<String>) -> HelloRefusal {
        HelloRefusal { reason: reason.into(), ..HelloRefusal::default() }
    }

    /// A final refusal: the node will never be accepted in its present state.
    pub fn for_good(reason: impl Into<String>) -> HelloRefusal {
        HelloRefusal { is_final: true, ..HelloRefusal::for_now(reason) }
    }

    /// The final refusal of a data directory that may never serve again.
    pub fn retired(reason: impl Into<String>) -> HelloRefusal {
        HelloRefusal { is_retired: true, ..HelloRefusal::for_good(reason) }
    }

    /// A refusal that ends when the node begins an incarnation above this one.
    pub fn until_above(above: Incarnation, reason: impl Into<String>) -> HelloRefusal {
        HelloRefusal { renew_above: Some(above), ..HelloRefusal::for_now(reason) }
    }

    /// The final refusal of an older copy.
    pub fn older_copy(reason: impl Into<String>) -> HelloRefusal {
        HelloRefusal { is_older_copy: true, ..HelloRefusal::for_good(reason) }
    }
}

/// The answer to a greeting.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Welcome {
    /// Why the node is refused; `None` if it is accepted.
    pub refusal: Option<HelloRefusal>,
    /// The id of the answering node.
    pub node: NodeId,
    /// A random number that names this run of the answering node's process.
    pub nonce: Nonce,
    /// Whether the answering node knew another data directory of the greeting node. Then the greeting node
    /// has lost its disk, and must copy its data back.
    pub has_replaced: bool,
    /// The version of the answering node's cluster map.
    pub map: MapVersion,
    /// The answering node's hybrid logical clock.
    pub clock: Stamp,
    /// The answering node's other clocks. `None` if the node runs an earlier release.
    pub clocks: Option<Clocks>,
    /// The release that the answering node runs.
    pub release: Release,
    /// The `host:port` at which Redis clients reach it; empty if they can't.
    pub redis_address: String,
    /// The answering node's own greeting. `None` in a refusal, and from a release below level 16.
    pub greeting: Option<Hello>,
}

/// The release that a node runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Release {
    /// Its level. It is the newest protocol that the node speaks.
    pub level: ReleaseLevel,
    /// Its name, for people.
    pub name: String,
}

impl Release {
    /// The release of this node.
    pub fn own() -> Release {
        Release { level: ReleaseLevel::NEWEST, name: RELEASE.to_owned() }
    }

    fn read(level: u32, name: &str) -> Release {
        let is_plain = |c: &char| c.is_ascii_alphanumeric() || ".-+_".contains(*c);
        Release {
            level: ReleaseLevel::of_wire(level),
            name: name.chars().filter(is_plain).take(RELEASE_BYTES).collect(),
        }
    }
}

impl Hello {
    /// Encodes the greeting.
    pub fn to_wire(self) -> proto::HelloRequest {
        proto::HelloRequest {
            protocol_version: self.spoken.oldest.0,
            release_level: self.spoken.newest.0,
            cluster_id: self.cluster.to_string(),
            founding_id: self.founding.map_or(0, |id| id.0),
            node_id: self.node.to_string(),
            disk_id: self.disk.to_string(),
            rank_born: self.born.map(|born| born.0),
            rank_joined: self.joined.0,
            nonce: self.nonce.to_string(),
            incarnation: self.incarnation.0,
            starts: self.starts,
            expected_node_id: self.expected.to_string(),
            durable_clock: self.durable_clock.0,
            is_new: self.is_new,
        }
    }

    /// Decodes a greeting. If it is not valid, returns the reason.
    pub fn read(hello: &proto::HelloRequest) -> Result<Hello, HelloRefusal> {
        let oldest = ReleaseLevel(hello.protocol_version);
        // The first releases speak one protocol, and name only that.
        let spoken = Spoken { oldest, newest: ReleaseLevel(hello.release_level).max(oldest) };
        fn id<T: std::str::FromStr<Err: std::fmt::Display>>(
            field: &str,
            text: &str,
        ) -> Result<T, HelloRefusal> {
            text.parse().map_err(|bad| HelloRefusal::for_now(format!("{field}: {bad}")))
        }
        Ok(Hello {
            cluster: id("cluster_id", &hello.cluster_id)?,
            founding: founding_of(hello.founding_id),
            node: id("node_id", &hello.node_id)?,
            disk: id("disk_id", &hello.disk_id)?,
            joined: MapVersion(hello.rank_joined),
            born: hello.rank_born.map(Incarnation),
            nonce: id("nonce", &hello.nonce)?,
            incarnation: Incarnation(hello.incarnation),
            starts: hello.starts,
            expected: id("expected_node_id", &hello.expected_node_id)?,
            durable_clock: Stamp(hello.durable_clock),
            is_new: hello.is_new,
            spoken,
        })
    }
}

impl Welcome {
    /// Encodes the answer to a greeting.
    pub fn to_wire(self) -> proto::HelloResponse {
        let is_accepted = self.refusal.is_none();
        let refusal = self.refusal.unwrap_or_default();
        assert_eq!(
            refusal.reason.is_empty(),
            is_accepted,
            "a refusal without a reason would be read as a welcome"
        );
        let clocks = self.clocks;
        proto::HelloResponse {
            refused: refusal.reason,
            r#final: refusal.is_final,
            older_copy: (!is_accepted).then_some(refusal.is_older_copy),
            node_id: self.node.to_string(),
            nonce: self.nonce.to_string(),
            replaced: self.has_replaced,
            map_version: self.map.0,
            clock: self.clock.0,
            wall_ms: clocks.map_or(0, |clocks| clocks.wall.0),
            believed_ms: clocks.map_or(0, |clocks| clocks.believed.0),
            up_us: clocks.map_or(0, |clocks| clocks.up.0),
            knows_time: clocks.is_some_and(|clocks| clocks.knows_time),
            renew_above: refusal.renew_above.map_or(0, |above| above.0),
            release_level: self.release.level.0,
            release: self.release.name,
            redis_address: self.redis_address,
            retired: refusal.is_retired,
            greeting: self.greeting.map(Hello::to_wire),
        }
    }

    /// Decodes the answer to a greeting; `None` if it is not valid.
    pub fn read(welcome: proto::HelloResponse) -> Option<Welcome> {
        let refusal = (!welcome.refused.is_empty()).then(|| HelloRefusal {
            is_older_copy: welcome.older_copy.unwrap_or_default(),
            reason: welcome.refused,
            is_final: welcome.r#final,
            is_retired: welcome.retired,
            renew_above: (welcome.renew_above > 0).then_some(Incarnation(welcome.renew_above)),
        });
        Some(Welcome {
            release: Release::read(welcome.release_level, &welcome.release),
            redis_address: welcome.redis_address,
            greeting: welcome.greeting.as_ref().map(Hello::read).transpose().ok()?,
            refusal,
            node: welcome.node_id.parse().ok()?,
            nonce: welcome.nonce.parse().ok()?,
            has_replaced: welcome.replaced,
            map: MapVersion(welcome.map_version),
            clock: Stamp(welcome.clock),
            clocks: (welcome.wall_ms > 0).then_some(Clocks {
                wall: WallMs(welcome.wall_ms),
                believed: WallMs(welcome.believed_ms),
                up: Mono(welcome.up_us),
                knows_time: welcome.knows_time,
            }),
        })
    }
}

/// What a node says about itself in each message with requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Preamble {
    /// The id of the node that sends the message.
    pub node: NodeId,
    /// A random number that names this run of the node's process.
    pub nonce: Nonce,
    /// The version of the layout that the node's requests are based on.
    pub layout: LayoutVersion,
    /// The founding id in the node's cluster map.
    pub founding: Option<FoundingId>,
    /// The clocks of the node.
    pub clocks: PeerClocks,
}

/// The clocks of another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PeerClocks {
    /// The last stamp of the other node's hybrid logical clock.
    pub hlc: Stamp,
    /// A number that is greater than all stamps of the other node, and is surely on its disk even after a
    /// crash. 0 if there is none.
    pub durable: Stamp,
    /// The other node's wall clock and monotonic clock.
    pub clocks: Clocks,
}

impl Preamble {
    /// Makes the first message of a stream. It is the only one that names its sender.
    pub fn to_first_message(self) -> proto::Operations {
        proto::Operations {
            node_id: self.node.to_string(),
            nonce: self.nonce.to_string(),
            ..self.to_wire(Vec::new())
        }
    }

    /// Makes a message that has this preamble and these requests.
    pub fn to_wire(self, operations: Vec<proto::Operation>) -> proto::Operations {
        let PeerClocks { hlc, durable, clocks } = self.clocks;
        proto::Operations {
            node_id: String::new(),
            nonce: String::new(),
            clock: hlc.0,
            layout_version: self.layout.0,
            founding_id: self.founding.map_or(0, |id| id.0),
            operations,
            frame: Bytes::new(),
            wall_ms: clocks.wall.0,
            believed_ms: clocks.believed.0,
            up_us: clocks.up.0,
            knows_time: clocks.knows_time,
            durable_clock: durable.0,
            // The link adds the checksum, if the other node speaks a protocol that has one.
            checksum: 0,
        }
    }
}

impl PeerClocks {
    /// Decodes the clocks in a message with requests.
    pub fn read(message: &proto::Operations) -> PeerClocks {
        let clocks = Clocks {
            wall: WallMs(message.wall_ms),
            believed: WallMs(message.believed_ms),
            up: Mono(message.up_us),
            knows_time: message.knows_time,
        };
        PeerClocks { hlc: Stamp(message.clock), durable: Stamp(message.durable_clock), clocks }
    }
}

/// Decodes a founding id. A message has 0 for none.
pub fn founding_of(wire: u64) -> Option<FoundingId> {
    (wire > 0).then_some(FoundingId(wire))
}

/// The node that sends a message of requests, and the start of its process; `None` if the message does not
/// say it.
pub fn sender_of(message: &proto::Operations) -> Option<(NodeId, Nonce)> {
    Some((message.node_id.parse().ok()?, message.nonce.parse().ok()?))
}
