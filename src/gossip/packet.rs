//! The datagram: an envelope around foca's bytes, and three messages of our own.
//!
//! ```text
//! marker | version | cluster: 8 bytes | kind | body | checksum: 4 bytes (blake3 over all before it)
//! ```
//!
//! `Hello` is sent to a socket address when it is not known which node is there (a seed). The node there
//! answers with `Welcome`, which contains its identity, so that foca can ask it to accept the sender as a
//! member. `Welcome` also says what that node knows about the sender's node id. A process with the sender's own
//! id gets a `Challenge` instead (`src/gossip/rival.rs`).
//!
//! Why this way: foca trusts the bytes that it gets. It may process half of a packet before it finds that the
//! other half is damaged, and it does not say why it refuses something. So each packet is first opened and
//! checked to its end here. Random bytes and packets of other clusters or versions never reach foca, and each
//! refusal is counted with its reason.
//!
//! The checksum is no authentication. A node that has a cluster key encrypts the whole datagram (`src/net/tls/datagrams.rs`).

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;

use bytes::Buf;
use foca::{Codec, Header, Member, Message, PostcardCodec};
use serde::{Deserialize, Serialize};

use super::digest::NodeState;
use super::identity::Identity;
use crate::ring::disks::Claim;
use crate::types::hash;
use crate::types::ids::ClusterId;
use crate::types::limits;

const MARKER: u8 = b'G';
const VERSION: u8 = 1;
const HEAD: usize = 1 + 1 + 8 + 1;
const CHECKSUM: usize = 4;

/// The most bytes that foca may put into a packet.
pub const FOCA_BYTES: usize = limits::GOSSIP_PACKET_BYTES - HEAD - CHECKSUM;

const KIND_FOCA: u8 = 0;
const KIND_HELLO: u8 = 1;
const KIND_WELCOME: u8 = 2;
const KIND_CHALLENGE: u8 = 3;

/// Why a datagram of another node was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DropReason {
    /// The datagram is longer than `GOSSIP_PACKET_BYTES`.
    TooBig,
    /// The datagram does not begin with the marker of an envelope.
    Junk,
    /// The datagram has another format version.
    Version,
    /// The checksum is wrong: the datagram was damaged on the way.
    Checksum,
    /// The datagram comes from another cluster.
    Cluster,
    /// The body of the datagram can't be decoded.
    Malformed,
    /// The datagram contains an identity with an address that no node can reach.
    BadIdentity,
    /// The datagram contains the state of a node, and this state breaks a limit.
    BadState,
    /// The datagram names more unknown nodes than gossip can remember.
    Crowded,
    /// The datagram comes from this process itself.
    Echo,
    /// The datagram comes from another process with the same node id.
    Rival,
    /// The datagram says that its sender believes this process to be dead. This process has just taken a new
    /// identity because of an earlier one, and the sender may not know it yet.
    Paced,
    /// foca refused the datagram for another reason.
    Refused,
}

impl fmt::Display for DropReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            DropReason::TooBig => "too_big",
            DropReason::Junk => "junk",
            DropReason::Version => "version",
            DropReason::Checksum => "checksum",
            DropReason::Cluster => "cluster",
            DropReason::Malformed => "malformed",
            DropReason::BadIdentity => "bad_identity",
            DropReason::BadState => "bad_state",
            DropReason::Crowded => "crowded",
            DropReason::Echo => "echo",
            DropReason::Rival => "rival",
            DropReason::Paced => "paced",
            DropReason::Refused => "refused",
        })
    }
}

/// The number of dropped datagrams for each reason.
pub type Drops = BTreeMap<DropReason, u64>;

/// The message that asks which node is at an address.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The identity of the process that asks.
    pub from: Identity,
    /// How long that process has been running, in microseconds.
    pub age_us: u64,
    /// The address that was asked. If a node receives its own message, this seed is the node itself.
    pub to: SocketAddr,
}

/// The answer to a [`Hello`] message.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The identity of the process that answers.
    pub from: Identity,
    /// Only a release below level 16 sets or reads this. A [`Challenge`] decides between two processes.
    pub is_elder: bool,
    /// Another process that the answering one knows under the asker's node id, and whether it believes that
    /// process to be live.
    pub holds: Option<(Identity, bool)>,
}

/// What two processes with the same node id send each other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Challenge {
    pub from: Identity,
    /// How long the sender has been running, in microseconds.
    pub age_us: u64,
    pub claim: Claim,
    /// In an answer, whether its sender has been running for longer.
    pub is_elder: Option<bool>,
}

/// The content of an envelope.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Packet<'a> {
    /// A packet of foca.
    Foca(&'a [u8]),
    /// A question which node is there: see [`Hello`].
    Hello(Hello),
    /// The answer to such a question: see [`Welcome`].
    Welcome(Welcome),
    /// The question which of two processes with one node id stays, or its answer.
    Challenge(Challenge),
}

/// Puts `packet` into an envelope of this cluster.
pub fn seal(cluster: ClusterId, packet: &Packet<'_>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(limits::GOSSIP_PACKET_BYTES);
    bytes.extend([MARKER, VERSION]);
    bytes.extend(cluster_mark(cluster));
    bytes = match packet {
        Packet::Foca(body) => {
            bytes.push(KIND_FOCA);
            bytes.extend_from_slice(body);
            bytes
        }
        Packet::Hello(hello) => {
            bytes.push(KIND_HELLO);
            postcard::to_extend(hello, bytes).expect("a Vec takes any serializable body")
        }
        Packet::Welcome(welcome) => {
            bytes.push(KIND_WELCOME);
            postcard::to_extend(welcome, bytes).expect("a Vec takes any serializable body")
        }
        Packet::Challenge(challenge) => {
            bytes.push(KIND_CHALLENGE);
            postcard::to_extend(challenge, bytes).expect("a Vec takes any serializable body")
        }
    };
    let checksum = checksum(&bytes);
    bytes.extend(checksum);
    bytes
}

/// Opens an envelope, which must be one of this cluster.
pub fn open(cluster: ClusterId, bytes: &[u8]) -> Result<Packet<'_>, DropReason> {
    if bytes.len() > limits::GOSSIP_PACKET_BYTES {
        return Err(DropReason::TooBig);
    }
    if bytes.len() < HEAD + CHECKSUM || bytes[0] != MARKER {
        return Err(DropReason::Junk);
    }
    if bytes[1] != VERSION {
        return Err(DropReason::Version);
    }
    let (sealed, sum) = bytes.split_at(bytes.len() - CHECKSUM);
    if sum != checksum(sealed) {
        return Err(DropReason::Checksum);
    }
    if sealed[2..HEAD - 1] != cluster_mark(cluster) {
        return Err(DropReason::Cluster);
    }
    let body = &sealed[HEAD..];
    match sealed[HEAD - 1] {
        KIND_FOCA => Ok(Packet::Foca(body)),
        KIND_HELLO => {
            let hello: Hello = decode(body)?;
            check_identity(&hello.from)?;
            Ok(Packet::Hello(hello))
        }
        KIND_WELCOME => {
            let welcome: Welcome = decode(body)?;
            check_identity(&welcome.from)?;
            if let Some((held, _)) = &welcome.holds {
                check_identity(held)?;
            }
            Ok(Packet::Welcome(welcome))
        }
        KIND_CHALLENGE => {
            let challenge: Challenge = decode(body)?;
            check_identity(&challenge.from)?;
            Ok(Packet::Challenge(challenge))
        }
        _ => Err(DropReason::Malformed),
    }
}

/// What the membership machine must know about a packet before it passes the packet to foca.
#[derive(Debug)]
pub struct Contents {
    /// The sender of the packet.
    pub from: Identity,
    /// The identity that the sender has addressed the packet to.
    pub to: Identity,
    /// Whether the sender believes that the receiver is dead.
    pub turn_undead: bool,
    /// The news about members in the packet.
    pub members: Vec<Member<Identity>>,
}

/// Checks a packet for foca to its end, so that foca processes all of it or nothing.
pub fn inspect(mut body: &[u8]) -> Result<Contents, DropReason> {
    let header: Header<Identity> =
        PostcardCodec.decode_header(&mut body).map_err(|_| DropReason::Malformed)?;
    check_identity(&header.src)?;
    match &header.message {
        Message::PingReq { target: other, .. }
        | Message::IndirectPing { origin: other, .. }
        | Message::IndirectAck { target: other, .. }
        | Message::ForwardedAck { origin: other, .. } => check_identity(other)?,
        _ => {}
    }
    let mut members = Vec::new();
    if body.len() >= 2 && header.message != Message::Broadcast {
        for _ in 0..body.get_u16() {
            let member: Member<Identity> =
                PostcardCodec.decode_member(&mut body).map_err(|_| DropReason::Malformed)?;
            check_identity(member.id())?;
            members.push(member);
        }
    }
    while !body.is_empty() {
        let length = usize::from(body.try_get_u16().map_err(|_| DropReason::Malformed)?);
        let (state, rest) = body.split_at_checked(length).ok_or(DropReason::Malformed)?;
        NodeState::decode(state).map_err(|_| DropReason::BadState)?;
        body = rest;
    }
    let turn_undead = header.message == Message::TurnUndead;
    Ok(Contents { from: header.src, to: header.dst, turn_undead, members })
}

fn decode<'a, T: Deserialize<'a>>(body: &'a [u8]) -> Result<T, DropReason> {
    match postcard::take_from_bytes(body) {
        Ok((value, [])) => Ok(value),
        _ => Err(DropReason::Malformed),
    }
}

fn check_identity(identity: &Identity) -> Result<(), DropReason> {
    if identity.is_sane() { Ok(()) } else { Err(DropReason::BadIdentity) }
}

fn cluster_mark(cluster: ClusterId) -> [u8; 8] {
    let mut mark = [0; 8];
    mark.copy_from_slice(&cluster.0.to_be_bytes()[..8]);
    mark
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM] {
    hash::of(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::ids::{NodeId, Nonce};

    const CLUSTER: ClusterId = ClusterId(0x1122_3344_5566_7788_99aa_bbcc_ddee_ff00);

    fn identity(node: u64) -> Identity {
        Identity::new(NodeId(node), SocketAddr::from(([10, 0, 0, 1], 7401)), Nonce(3), 1_700_000_000_000)
    }

    fn hello() -> Packet<'static> {
        let from = identity(1);
        Packet::Hello(Hello { from, age_us: 5, to: from.address })
    }

    /// Replaces the checksum of a changed datagram by the correct one.
    fn resealed(mut bytes: Vec<u8>) -> Vec<u8> {
        bytes.truncate(bytes.len() - CHECKSUM);
        let sum = checksum(&bytes);
        bytes.extend(sum);
        bytes
    }

    #[test]
    fn an_opened_envelope_has_the_packet_that_was_put_in() {
        let welcome = Welcome { from: identity(2), is_elder: false, holds: Some((identity(1), true)) };
        for packet in [hello(), Packet::Welcome(welcome), Packet::Foca(b"abc")] {
            assert_eq!(open(CLUSTER, &seal(CLUSTER, &packet)), Ok(packet));
        }
        let full = vec![7; FOCA_BYTES];
        let sealed = seal(CLUSTER, &Packet::Foca(&full));
        assert_eq!(sealed.len(), limits::GOSSIP_PACKET_BYTES);
        assert!(open(CLUSTER, &sealed).is_ok());
    }

    #[test]
    fn each_refusal_has_its_reason() {
        let good = seal(CLUSTER, &hello());
        let refused = |bytes: &[u8]| open(CLUSTER, bytes).expect_err("must be refused");
        assert_eq!(refused(&vec![MARKER; limits::GOSSIP_PACKET_BYTES + 1]), DropReason::TooBig);
        assert_eq!(refused(b""), DropReason::Junk);
        assert_eq!(refused(b"GET / HTTP/1.1\r\n\r\n"), DropReason::Version);
        assert_eq!(refused(b"some other datagram"), DropReason::Junk);
        assert_eq!(refused(&good[..HEAD]), DropReason::Junk);
        let mut newer = good.clone();
        newer[1] += 1;
        assert_eq!(refused(&newer), DropReason::Version);
        for place in 2..good.len() {
            let mut damaged = good.clone();
            damaged[place] ^= 0x10;
            assert_eq!(refused(&damaged), DropReason::Checksum, "byte {place}");
        }
        assert_eq!(refused(&seal(ClusterId(7), &hello())), DropReason::Cluster);
        let mut unknown = good.clone();
        unknown[HEAD - 1] = 9;
        assert_eq!(refused(&resealed(unknown)), DropReason::Malformed);
        let mut trailing = good.clone();
        trailing.insert(good.len() - CHECKSUM, 0);
        assert_eq!(refused(&resealed(trailing)), DropReason::Malformed);
        let from = Identity { address: SocketAddr::from(([0, 0, 0, 0], 7401)), ..identity(1) };
        let nowhere = Packet::Hello(Hello { from, age_us: 0, to: from.address });
        assert_eq!(refused(&seal(CLUSTER, &nowhere)), DropReason::BadIdentity);
    }

    #[test]
    fn a_packet_for_foca_is_checked_to_its_end() {
        let header =
            Header { src: identity(1), src_incarnation: 0, dst: identity(2), message: Message::Gossip };
        let mut body = Vec::new();
        PostcardCodec.encode_header(&header, &mut body).expect("encodes");
        let head = body.len();
        body.extend(1u16.to_be_bytes());
        PostcardCodec.encode_member(&Member::alive(identity(3)), &mut body).expect("encodes");
        let members = body.len();
        let state = NodeState {
            node: NodeId(3),
            nonce: Nonce(3),
            generation: 1,
            sequence: 1,
            leaving: false,
            report: super::super::digest::NodeReport::default(),
        };
        let state = state.encode().expect("fits");
        body.extend((state.len() as u16).to_be_bytes());
        body.extend(&state);

        let contents = inspect(&body).expect("good");
        assert_eq!((contents.from, contents.members.len()), (identity(1), 1));
        for length in 0..body.len() {
            let whole_without_tail = length == head || length == members;
            assert_eq!(inspect(&body[..length]).is_ok(), whole_without_tail, "cut to {length}");
        }
        let last = body.len() - 1;
        body[members + 2] = b'X';
        assert_eq!(inspect(&body).map(|_| ()), Err(DropReason::BadState));
        body[members + 2] = b'S';
        body[last] = 0xff;
        assert_eq!(inspect(&body).map(|_| ()), Err(DropReason::BadState));
    }
}
