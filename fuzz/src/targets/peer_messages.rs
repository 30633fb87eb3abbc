//! Messages from other nodes: operations and their answers, votes on cluster maps, cluster maps, and gossip.

use std::ops::Bound;

use prost::Message as _;
use quoral::antientropy::tree::Salt;
use quoral::frontend::grpc::convert;
use quoral::gossip::digest::NodeState;
use quoral::gossip::packet::{self, Packet};
use quoral::proto;
use quoral::quorum::omission::Omission;
use quoral::replica::dead_walk::SharedSpans;
use quoral::replica::scan::{self, PageRequest};
use quoral::replica::stored;
use quoral::ring::decree::Acceptor;
use quoral::ring::layout::ClusterMap;
use quoral::ring::preflist;
use quoral::rpc::messages::frames::{self, Framed, Head};
use quoral::rpc::messages::trees::CompareLists;
use quoral::rpc::messages::{AnswerSlot, Asked, PeerRefusal, PeerRequest as _};
use quoral::storage::memory::MemoryStorage;
use quoral::storage::schema;
use quoral::tombstone::due::DeadRecord;
use quoral::types::ids::{ClusterId, NodeId};
use quoral::types::key::Key;
use quoral::types::limits;
use quoral::version::codec;
use quoral::version::hlc::Stamp;
use quoral::version::record::{LwwVersion, Payload, Record};
use quoral::wire;

use super::checks::{a_key, next_version, put, record, write};
use super::parts::Parts;

const CLUSTER: ClusterId = ClusterId(0x1122_3344_5566_7788_99aa_bbcc_ddee_ff00);

/// Messages from peers: operations and their answers, votes on cluster maps, cluster maps, and gossip.
pub fn run(data: &[u8]) {
    let mut parts = Parts(data);
    let kind = parts.byte();
    let message = parts.0;
    match kind % 7 {
        0 => {
            let Ok(message) = proto::Operations::decode(message) else { return };
            let _ = message.node_id.parse::<NodeId>();
            message.operations.into_iter().for_each(operation);
            frames::requests(&message.frame).flatten().for_each(framed);
        }
        1 => {
            let Ok(message) = proto::Answers::decode(message) else { return };
            message.answers.into_iter().for_each(answer);
            frames::votes(&message.frame).for_each(drop);
        }
        2 => {
            let Ok(message) = proto::DecreeRequest::decode(message) else { return };
            let _ = message.ballot_node.parse::<NodeId>();
            map(&message.map);
        }
        3 => map(message),
        4 => {
            let Ok(acceptor) = Acceptor::decode(message) else { return };
            assert_eq!(Acceptor::decode(&acceptor.encode()).map(|a| a.encode()), Ok(acceptor.encode()));
        }
        5 => gossip(message),
        _ => {
            let _ = proto::HelloRequest::decode(message).map(|hello| hello.node_id.parse::<NodeId>());
            let Ok(state) = NodeState::decode(message) else { return };
            let encoded = state.encode().expect("what was decoded can be sent on");
            assert_eq!(NodeState::decode(&encoded), Ok(state));
        }
    }
}

/// A valid request of a frame must still be the same after it was sent again.
fn framed((head, request): (Head, Result<Framed, PeerRefusal>)) {
    let Ok(request) = request else { return };
    let mut frame = Vec::new();
    match &request {
        Framed::Offer(offer) => {
            assert!(offer.version.iter().all(|version| codec::decode_record(&version.record()).is_ok()));
            frames::add_offer(&mut frame, head, offer);
        }
        Framed::Read(read) => frames::add_read(&mut frame, head, &read.storage_key, read.have),
    }
    assert_eq!(frames::requests(&frame.into()).collect::<Vec<_>>(), [Ok((head, Ok(request)))]);
}

/// Decodes a request of another node. One that is valid must still be the same after it was sent again.
fn operation(operation: proto::Operation) {
    let read = |operation| Asked::read(operation, AnswerSlot::to_nobody(), limits::VALUE_BYTES_DEFAULT);
    /// The peer request, if it is one of this kind.
    macro_rules! again {
        ($variant:ident, $request:expr) => {
            match read($request.clone().into_wire()) {
                Some(Asked::$variant(request, _)) => assert!(request == $request),
                _ => panic!("a request changes its kind: {:?}", $request),
            }
        };
    }
    match read(operation) {
        Some(Asked::Acceptor(request, _)) => again!(Acceptor, request),
        Some(Asked::Propose(propose, _)) => {
            next_version(None, &propose.command);
            again!(Propose, propose);
        }
        Some(Asked::Annexes(request, _)) => again!(Annexes, request),
        Some(Asked::Runner(request, _)) => again!(Runner, request),
        Some(Asked::Fence(fence, _)) => again!(Fence, fence),
        Some(Asked::FileChanges(request, _)) => again!(FileChanges, request),
        Some(Asked::ListJournal(request, _)) => again!(ListJournal, request),
        Some(Asked::FetchListed(request, _)) => again!(FetchListed, request),
        Some(Asked::BackupMarks(request, _)) => again!(BackupMarks, request),
        Some(Asked::Notes(request, _)) => again!(Notes, request),
        Some(Asked::SiteMarks(request, _)) => again!(SiteMarks, request),
        Some(Asked::Usage(request, _)) => again!(Usage, request),
        Some(Asked::ListEntries(request, _)) => again!(ListEntries, request),
        Some(Asked::ListBuilds(request, _)) => again!(ListBuilds, request),
        Some(Asked::History(request, _)) => again!(History, request),
        Some(Asked::Store(store, _)) => {
            a_key("default", &store.key);
            drop(record(&store.record));
            again!(Store, store);
        }
        Some(Asked::Offer(..) | Asked::Read(..)) => panic!("these come only in frames"),
        Some(Asked::ListConsents(request, _)) => again!(ListConsents, request),
        Some(Asked::AwaitPuts(_)) => {}
        Some(Asked::Fetch(fetch, _)) => again!(Fetch, fetch),
        Some(Asked::FindRequest(find, _)) => again!(FindRequest, find),
        Some(Asked::Page(request, _)) => {
            page(&request.page, request.omission);
            again!(Page, request);
        }
        Some(Asked::Forward(forward, _)) => {
            let timeout = write(Ok(forward.request.into_inner()));
            assert!(timeout.is_none_or(|timeout| timeout <= limits::TIMEOUT_MAX));
        }
        Some(Asked::CompareRoots(roots, _)) => again!(CompareRoots, roots),
        Some(Asked::CompareNodes(compare, _)) => {
            assert!(compare.nodes.iter().all(|(node, sums)| sums.len() == node.fan_out()));
            again!(CompareNodes, compare);
        }
        Some(Asked::CompareLists(compare, _)) => again!(CompareLists, compare),
        Some(Asked::FetchRecords(fetch, _)) => again!(FetchRecords, fetch),
        Some(Asked::TransferRecords(wanted, _)) => again!(TransferRecords, wanted),
        Some(Asked::Salvage(wanted, _)) => again!(Salvage, wanted),
        Some(Asked::Copies(asked, _)) => again!(Copies, asked),
        Some(Asked::JudgeDead(dead, _)) => {
            let is_record = |doomed: &DeadRecord| schema::split_record_key(&doomed.storage_key).is_some();
            assert!(dead.0.records.iter().all(is_record));
            again!(JudgeDead, dead);
        }
        Some(Asked::PurgeDead(dead, _)) => again!(PurgeDead, dead),
        Some(Asked::RunRepair(run, _)) => again!(RunRepair, run),
        Some(Asked::Workers(ask, _)) => again!(Workers, ask),
        Some(
            Asked::Hints(_)
            | Asked::Standing(_)
            | Asked::Disk(_)
            | Asked::Top(_)
            | Asked::Largest(_)
            | Asked::Ping(_),
        )
        | None => {}
    }
}

/// Reads a page from three records. Any range may be asked for.
fn page(request: &PageRequest, omission: Option<Omission>) {
    let storage = MemoryStorage::new();
    let (stamp, node, payload) = (Stamp(1), NodeId(1), Payload::Tombstone);
    let record = Record::Lww(LwwVersion { stamp, node, payload, expires_at: None, request: None });
    for sort in [&b""[..], b"b", b"c\xff"] {
        let key = Key::new(&b"key"[..], sort).expect("is valid");
        let at = schema::record_key(request.partition, request.keyspace, &key);
        put(&storage, &at, stored::encode(&at, None, &codec::encode_record(&record)));
    }
    let spans = SharedSpans::default();
    let omit = omission.map(|omission| (omission, &spans));
    let (page, omitted) = scan::page_omitting(&storage, request, omit).expect("nothing is damaged");
    assert_eq!(scan::digest(&storage, request, omit), Ok(page.digest(omitted)));
    assert!(page.entries.len() <= request.items.clamp(1, limits::SCAN_PAGE_ITEMS));
    for (suffix, _) in &page.entries {
        assert!(schema::split_suffix(suffix).is_some());
        let inside = match &request.from {
            Bound::Included(from) => suffix[..] >= from[..],
            Bound::Excluded(from) => suffix[..] > from[..],
            Bound::Unbounded => true,
        };
        assert!(inside, "a page has only records after its start");
    }
}

fn answer(answer: proto::Answer) {
    use proto::{answer::Kind, fetched, forwarded};
    match answer.kind {
        Some(Kind::Fetched(proto::Fetched { kind: Some(fetched::Kind::Record(bytes)) })) => {
            drop(record(&bytes));
        }
        Some(kind @ Kind::Items(_)) => {
            for salt in [Salt::WIDE, Salt::told(7)] {
                let Some(compared) = CompareLists::read_answer(salt, kind.clone()) else { continue };
                let again = CompareLists::write_answer(salt, compared.clone());
                assert_eq!(CompareLists::read_answer(salt, again), Some(compared));
            }
        }
        Some(Kind::Page(page) | Kind::Records(page)) => {
            for entry in page.entries {
                let _ = record(&entry.record);
                let Some(key) = schema::split_suffix(&entry.suffix) else { continue };
                assert_eq!(schema::record_suffix(&key), entry.suffix, "a key has one form only");
            }
        }
        Some(Kind::Forwarded(proto::Forwarded { kind: Some(forwarded::Kind::Failed(failed)) })) => {
            let failure = wire::failure::failure_of_forward(failed);
            let again = wire::failure::failure_of_forward(wire::failure::forward_failed(&failure));
            assert_eq!(again.applied, failure.applied, "forwarding does not change this");
            assert_eq!(wire::failure::code(&again), wire::failure::code(&failure));
            let _ = convert::status(&failure);
        }
        _ => {}
    }
}

/// Decodes a cluster map, and calls every function on it that a node calls.
fn map(bytes: &[u8]) {
    let Ok(map) = ClusterMap::decode(bytes) else { return };
    let written = map.encode();
    assert!(
        written == bytes || written[1] > bytes[1],
        "a map has one form only in the format that is written"
    );
    assert_eq!(ClusterMap::decode(&written).as_ref(), Ok(&map));
    assert!(map.check_next(&map).is_err());
    let _ = (map.digest(), map.layout.owners.lists(), convert::layout_response(&map));
    for member in &map.layout.members {
        assert!(map.ownership(member.id) <= 1.0);
    }
    for keyspace in &map.keyspaces {
        for partition in map.partitions.all().take(8) {
            let homes = preflist::homes(&map, keyspace, partition);
            assert_eq!(homes.len(), usize::from(keyspace.n).min(map.layout.members.len()));
            let _ = preflist::preference_list(&map, keyspace, partition).annotated(|_| true);
        }
    }
}

/// Decodes a datagram, first as it is, and then as the content of a valid envelope.
fn gossip(data: &[u8]) {
    let _ = packet::open(CLUSTER, data);
    let _ = packet::inspect(data);
    let body = &data[..data.len().min(packet::FOCA_BYTES)];
    let sealed = packet::seal(CLUSTER, &Packet::Foca(body));
    assert_eq!(packet::open(CLUSTER, &sealed), Ok(Packet::Foca(body)));
}
