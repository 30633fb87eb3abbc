//! Tests that each peer request and each answer is the same after it was encoded and decoded.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::ops::Bound;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use tokio::sync::mpsc;

use super::asked::Asked;
use super::disk::{AskDisk, DiskReport};
use super::forward::Forward;
use super::hello::{Hello, HelloRefusal, Release, Welcome};
use super::peer_request::{AnswerSlot, PeerRequest, Reason, Reply, Sent, on_key};
use super::records::{Fetch, FetchAnswer, FetchReason, FindRequest, Store, StoreAnswer, StoreReason};
use super::records::{FetchPage, PageAnswer};
use super::status::{AskHints, AskStanding, AskWorkers, OwnHints, RunRepair, Standing};
use super::tombstones::{DeadRecords, JudgeDead, PurgeDead};
use super::transfer::{TransferRecords, Transferred};
use super::trees::{
    CompareLists, CompareNodes, CompareRoots, FetchRecords, RootVerdict, RootsCompared, TreeRoot,
};
use crate::antientropy::exchange::{ItemsCompared, UnlistedRecord};
use crate::antientropy::progress::{NodeRepair, RepairProblem};
use crate::antientropy::shared::Selection;
use crate::antientropy::tree::{Salt, Sum, TreeNode};
use crate::api::{Idempotency, Operation, WriteDone, WriteRequest};
use crate::hinted::kept::KeptHints;
use crate::hinted::reports::Report;
use crate::proto::{self, answer, operation};
use crate::quorum::omission::{DeadBy, Omission, Omitted};
use crate::quorum::page::PageDigest;
use crate::replica::quarantine::DamageReport;
use crate::replica::refill::RefillView;
use crate::replica::requests::{RememberedRequest, WriteOutcome};
use crate::replica::scan::{PageBytes, PageRequest};
use crate::replica::transfer::TransferPage;
use crate::ring::automatic::absence::{Gone, Testimony};
use crate::ring::release::Spoken;
use crate::storage::schema;
use crate::telemetry::finished::FinishedRequests;
use crate::telemetry::workers::{Work, WorkReport};
use crate::tombstone::due::{DeadRecord, DueTombstones};
use crate::tombstone::reap::Verdict;
use crate::types::disk::DiskSpace;
use crate::types::error::{Applied, Cause, Failure};
use crate::types::ids::{
    ClusterId, DiskId, Incarnation, KeyspaceId, MapVersion, NodeId, Nonce, PartitionId, RequestId, TreeId,
};
use crate::types::key::Key;
use crate::types::policy::Level;
use crate::types::time::{Mono, WallMs};
use crate::version::hlc::Stamp;
use crate::version::median::Clocks;
use crate::version::record::Digest;

const KEYSPACE: KeyspaceId = KeyspaceId(7);
const TREE: TreeId = TreeId { partition: PartitionId(3), keyspace: KEYSPACE };

fn key() -> Key {
    Key::new(&b"partition"[..], &b"sort"[..]).expect("a valid key")
}

/// Encodes and decodes a request and its answer, as two nodes do. `take` returns the request that [`Asked`]
/// contains.
fn travels<Q: PeerRequest + Clone + PartialEq + Debug>(
    request: Q,
    answer: Q::Answer,
    take: impl Fn(Asked) -> Option<(Q, Reply<Q>)>,
) -> Q::Answer {
    let (answers, mut sent) = mpsc::unbounded_channel();
    let slot = AnswerSlot::new(1, answers, Arc::new(AtomicUsize::new(1)));
    let asked = Asked::read(request.clone().into_wire(), slot, 1_000).expect("a valid request");
    let (arrived, reply) = take(asked).expect("the same kind of request");
    assert_eq!(arrived, request);
    reply.send(answer);
    let Ok(Sent::Answer(proto::Answer { kind: Some(kind), .. })) = sent.try_recv() else {
        panic!("no answer")
    };
    Q::read_answer(request.context(), kind).expect("an answer to this request")
}

/// Does the same, and checks that the decoded answer is equal to the original one.
macro_rules! assert_travels {
    ($variant:ident, $request:expr, $answer:expr) => {{
        let answer = $answer;
        let take = |asked| match asked {
            Asked::$variant(request, reply) => Some((request, reply)),
            _ => None,
        };
        assert_eq!(travels($request, answer.clone(), take), answer);
    }};
}

#[test]
fn requests_about_records_arrive() {
    let id = RequestId(9);
    let entry =
        RememberedRequest { id, outcome: WriteOutcome { fingerprint: None, stamp: Stamp(5), dot: None } };
    for reason in [
        StoreReason::Write,
        StoreReason::StandIn(NodeId(4)),
        StoreReason::Hint(WallMs(8)),
        StoreReason::Exchange,
        StoreReason::Read,
        StoreReason::Repair,
        StoreReason::Witnessed,
    ] {
        let store =
            Store { keyspace: KEYSPACE, key: key(), record: "R".into(), reason, remember: Some(entry) };
        assert_travels!(Store, store.clone(), StoreAnswer::Stored { is_new: true });
        assert_travels!(Store, Store { remember: None, ..store }, StoreAnswer::Superseded(Stamp(3)));
    }
    for reason in [
        FetchReason::Read,
        FetchReason::Repeat,
        FetchReason::ReadHints,
        FetchReason::Inspect { as_fallback: true },
        FetchReason::Inspect { as_fallback: false },
        FetchReason::Heal,
    ] {
        for answer in [
            FetchAnswer::Record("R".into()),
            FetchAnswer::Same,
            FetchAnswer::Nothing,
            FetchAnswer::Damaged(None),
            FetchAnswer::Damaged(Some("R".into())),
        ] {
            let have = Some(Digest([6; 16]));
            assert_travels!(Fetch, Fetch { keyspace: KEYSPACE, key: key(), have, reason }, answer);
        }
    }
    assert_travels!(FindRequest, FindRequest { keyspace: KEYSPACE, key: key(), id, age: None }, Some(entry));
    assert_travels!(
        FindRequest,
        FindRequest { keyspace: KEYSPACE, key: key(), id, age: Some(Duration::ZERO) },
        None
    );
    let bounds = [Bound::Unbounded, Bound::Included(vec![1]), Bound::Excluded(vec![2])];
    for (from, to) in bounds.iter().zip(bounds.iter().rev()) {
        let page = PageRequest {
            partition: PartitionId(3),
            keyspace: KEYSPACE,
            from: from.clone(),
            to: to.clone(),
            reverse: true,
            items: 12,
        };
        let found = PageBytes { entries: vec![("k".into(), "R".into())], more: true };
        assert_travels!(
            Page,
            FetchPage { page: page.clone(), have: None, leaf_sum: None, omission: None, as_fallback: true },
            PageAnswer::Page(found.clone(), Omitted::default())
        );
        let by = DeadBy { now: crate::types::time::WallMs(4), epoch: crate::types::ids::MapVersion(5) };
        let omission = Some(Omission { by, most: 6, reads: 7 });
        assert_travels!(
            Page,
            FetchPage { page: page.clone(), have: None, leaf_sum: None, omission, as_fallback: false },
            PageAnswer::Page(found, Omitted { rows: 6, sum: u128::MAX - 2, is_out_of_reads: true })
        );
        let leaf_sum = Some(crate::antientropy::tree::Sum(u128::MAX - 1));
        assert_travels!(
            Page,
            FetchPage { page, have: Some(PageDigest([7; 16])), leaf_sum, omission, as_fallback: false },
            PageAnswer::Same
        );
    }
}

#[test]
fn requests_about_trees_arrive() {
    let roots = [Sum::default(), Sum(7)].map(|sum| TreeRoot { tree: TREE, sum, items: 2 });
    let verdicts = vec![(0, RootVerdict::Differs(9)), (1, RootVerdict::NotReady), (2, RootVerdict::NotMine)];
    let damaged = BTreeSet::from([1]);
    let empty = BTreeSet::from([TREE.keyspace]);
    assert_travels!(CompareRoots, CompareRoots(roots.to_vec()), RootsCompared { verdicts, damaged, empty });
    for salt in [Salt::WIDE, Salt::drawn(7 << 32)] {
        let node = TreeNode::new(4, 3).expect("a node");
        let children: Vec<TreeNode> = node.children().collect();
        let sums: Vec<u64> = (0..16).map(|at| if at % 3 == 0 { at + 1 } else { 0 }).collect();
        let nodes = vec![(node, sums.clone()), (node, vec![0; 16])];
        let differ = vec![vec![children[2], children[15]], vec![]];
        assert_travels!(CompareNodes, CompareNodes { tree: TREE, salt, nodes }, differ);
        let lists = vec![(node, vec![1, 2, 3]), (node, vec![])];
        let extra = vec![
            UnlistedRecord { key: 2, stamp: Stamp(3) },
            UnlistedRecord { key: 9, stamp: Stamp(u64::MAX) },
        ];
        let compared = [vec![], vec![0], vec![4, 5, 17]].map(|lacking| ItemsCompared {
            extra: extra.clone(),
            lacking,
            whole: true,
            next: None,
        });
        let span = Some(crate::storage::span::Span::through(b"a", b"k"));
        let first = ItemsCompared { whole: false, next: Some(b"c".to_vec()), ..compared[2].clone() };
        let of_range = CompareLists { tree: TREE, salt, lists: lists[..1].to_vec(), span: span.clone() };
        assert_travels!(CompareLists, of_range, vec![first]);
        assert_travels!(
            CompareLists,
            CompareLists { tree: TREE, salt, lists: lists.clone(), span: None },
            compared.to_vec()
        );
        let page = PageBytes { entries: vec![("k".into(), "R".into())], more: false };
        assert_travels!(FetchRecords, FetchRecords { tree: TREE, salt, nodes: lists, span }, page);
    }
}

#[test]
fn requests_of_transfers_arrive() {
    let page = TransferPage { entries: vec![(b"k".to_vec(), "r".into())], last: b"l".to_vec(), more: true };
    let not_small = TransferPage { more: true, ..TransferPage::default() };
    for (after, records, page) in
        [(vec![], 9, TransferPage::default()), (b"a".to_vec(), 9, page), (vec![], 0, not_small)]
    {
        let request = TransferRecords { tree: TREE, after, records, bytes: 5_000 };
        assert_travels!(TransferRecords, request, Transferred { page, is_busy: true, pointer: None });
    }
}

#[test]
fn requests_about_dead_records_arrive() {
    let storage_key = schema::record_key(TREE.partition, TREE.keyspace, &key());
    let doomed = DeadRecord { storage_key, digest: Digest([1; 16]), listed_at: WallMs(7) };
    let dead = DeadRecords { tree: TREE, records: vec![doomed; 10] };
    let verdicts = [Verdict::Lacks, Verdict::Late, Verdict::Agrees, Verdict::Voted, Verdict::Lacks].repeat(2);
    assert_travels!(JudgeDead, JudgeDead(dead.clone()), Some(verdicts.clone()));
    assert_travels!(JudgeDead, JudgeDead(dead.clone()), None::<Vec<Verdict>>);
    assert_travels!(PurgeDead, PurgeDead(dead), 4);
}

#[test]
fn a_forwarded_write_arrives() {
    let request = WriteRequest {
        keyspace: "carts".into(),
        key: key(),
        operation: Operation::Put("v".into()),
        context: "c".into(),
        w: Some(Level::Count(2)),
        ttl_ms: Some(5),
        sloppy: Some(true),
        session: Some("s".into()),
        timeout: std::time::Duration::from_millis(70),
        idempotency: Idempotency {
            request_id: Some(RequestId(1)),
            id_span: Some(Duration::from_secs(3_600)),
            ..Idempotency::default()
        },
    };
    let delete = WriteRequest { operation: Operation::Delete, ttl_ms: None, ..request.clone() };
    let [request, delete] = [request, delete].map(|write| write.validate(1).expect("valid"));
    let done = WriteDone {
        context: "d".into(),
        w: 2,
        acks: 3,
        sloppy: true,
        session: "t".into(),
        stamp: 4,
        clock: None,
        conditional: None,
    };
    let take = |asked| match asked {
        Asked::Forward(forward, reply) => Some((*forward, reply)),
        _ => None,
    };
    for request in [request, delete] {
        let forward = Forward { keyspace: KEYSPACE, request };
        assert_eq!(travels(forward.clone(), Ok(done.clone()), take), Ok(done.clone()));
        let failure = Failure { applied: Applied::Maybe, ..Failure::early(Cause::TooFewAcks) };
        let arrived = travels(forward, Err(failure.clone()), take).expect_err("a failure");
        assert_eq!((arrived.to_string(), arrived.applied), (failure.to_string(), failure.applied));
    }
}

#[test]
fn requests_for_operators_arrive() {
    let kept = KeptHints {
        target: NodeId(2),
        hints: 1,
        only_copies: 9,
        bytes: 2,
        since: Some(WallMs(3)),
        oldest: 4,
        last: 5,
        delivered: 6,
        per_second: 7,
        refused: 8,
        refusal: "full".into(),
        refused_at: Some(WallMs(9)),
        is_stalled: true,
    };
    let without_request = |asked| match asked {
        Asked::Hints(reply) => Some((AskHints, reply)),
        _ => None,
    };
    for report in [None, Some(Report { map: MapVersion(10), newest: 11, gone_below: 12 })] {
        let answer = OwnHints { kept: vec![kept.clone()], report };
        assert_eq!(travels(AskHints, answer.clone(), without_request), answer);
    }
    let selection = Selection { keyspace: Some(KEYSPACE), partition: Some(PartitionId(1)) };
    let problem = |peer| RepairProblem { peer, problem: "away".into() };
    let repair = NodeRepair {
        trees: 5,
        over: true,
        problems: vec![problem(Some(NodeId(3))), problem(None)],
        ..NodeRepair::new(NodeId(2), "n2".into())
    };
    assert_travels!(RunRepair, RunRepair { run: 77, selection }, repair);
    let backlog = crate::wire::reports::read_backlog(9_000, 2_000);
    let report = WorkReport {
        backlog: Some(backlog),
        work: "scrub".into(),
        state: "waiting".into(),
        done: 1,
        left: 2,
        unit: "partitions".into(),
        finished_ago_ms: Some(0),
        reason: "failed".into(),
        waits_for: [NodeId(1)].into(),
    };
    let idle = WorkReport { finished_ago_ms: None, ..WorkReport::default() };
    assert_travels!(Workers, AskWorkers { begin: Some(Work::Scrub) }, vec![report, idle]);
    let refused = AskWorkers::read("compaction").expect_err("it can't be begun");
    assert_eq!(refused.reason, Reason::BadRequest);
    let gap = |at| crate::ring::served::Gap { unreadable: [PartitionId(at)].into(), ..Default::default() };
    let gaps = [(1, 7), (2, 9), (3, 7)].map(|(keyspace, at)| (KeyspaceId(keyspace), gap(at).into()));
    let size = crate::types::sizes::KeyspaceSize { live_rows: 1, dead_rows: 2, live_bytes: 3, dead_bytes: 4 };
    let standing = Standing {
        engine: "lsm".into(),
        build: "dist+pgo".into(),
        testimony: Some(Testimony {
            missing: NodeId(3),
            lasts: Duration::from_secs(9),
            gone: Gone::WithGoodbye,
            is_strained: true,
        }),
        trends: Some(crate::telemetry::trends::Trends {
            backlogs: [("hints".into(), backlog)].into(),
            write_pause: Some(crate::telemetry::trends::WritePause { percent: 5, work: "tombstones".into() }),
            disk: Some(crate::telemetry::disk_forecast::DiskForecast {
                bytes_per_day: 7,
                full_in: backlog.oldest,
            }),
        }),
        holdings: [(KeyspaceId(2), crate::types::sizes::Holding { partitions: 5, size })].into(),
        history_lags: [(crate::types::ids::LogId(4), std::time::Duration::from_secs(3))].into(),
        linked: [NodeId(7)].into(),
        unreached: [NodeId(8)].into(),
        damaged: [gaps[1].clone()].into(),
        gaps: Some(gaps.into()),
        abstains: true,
        security: Some(crate::security::posture::Posture {
            mode: crate::security::login::Mode::Optional,
            keys: vec![crate::types::ids::KeyId(7)],
            uses_new_key: true,
            old_key_connections: 2,
            certificate_expires: Some(WallMs(3)),
            certificate_lifetime: Some(std::time::Duration::from_secs(4)),
            certificate_problem: "weak".into(),
            is_beyond_loopback: true,
            problem: "empty".into(),
        }),
        proved: vec![WallMs(1), WallMs(2)],
        refill: Some(RefillView { trees: 3, done: 2, records: 1, waits_for: [NodeId(1)].into() }),
        damage: Some(DamageReport {
            waiting: 1,
            quarantined: 2,
            unreadable: true,
            set_aside: true,
            files: 3,
            lost_ranges: 5,
            ranges_without_copy: 4,
        }),
        tombstones: Some(DueTombstones { waiting: 3, waits_for: [(NodeId(1), 2)].into() }),
        is_disk_full: true,
        finished: Some(FinishedRequests { writes: vec![0, 3], reads: vec![1], failed: 2 }),
        failed_reads: Some(crate::telemetry::failures::RecentFailures {
            count: 3,
            first_ago: std::time::Duration::from_secs(2),
            last_ago: std::time::Duration::from_secs(1),
            keyspace: "carts".into(),
            problem: "late".into(),
        }),
        failed_writes: None,
    };
    let take = |asked| match asked {
        Asked::Standing(reply) => Some((AskStanding, reply)),
        _ => None,
    };
    assert_eq!(travels(AskStanding, standing.clone(), take), standing);
    let take = |asked| match asked {
        Asked::Disk(reply) => Some((AskDisk, reply)),
        _ => None,
    };
    let space = DiskSpace { size: 9, free: 2 };
    let newcomers = [(NodeId(4), space)].into();
    let disk =
        DiskReport { space: Some(space), waits_for_room: true, is_full: true, speed: Some(7), newcomers };
    for report in [disk, DiskReport::default()] {
        assert_eq!(travels(AskDisk, report.clone(), take), report);
    }
}

#[test]
fn a_greeting_arrives_and_one_that_makes_no_sense_is_refused() {
    let hello = Hello {
        cluster: ClusterId(1),
        founding: Some(crate::types::ids::FoundingId(9)),
        node: NodeId(2),
        disk: DiskId(3),
        joined: MapVersion(10),
        born: Some(Incarnation(0)),
        nonce: Nonce(4),
        incarnation: Incarnation(5),
        starts: 6,
        expected: NodeId(7),
        durable_clock: Stamp(8),
        is_new: true,
        spoken: Spoken::OWN,
    };
    assert_eq!(Hello::read(&hello.to_wire()), Ok(hello));
    let bad = proto::HelloRequest { disk_id: "x".into(), ..hello.to_wire() };
    let refusal = Hello::read(&bad).expect_err("no disk id");
    assert!(refusal.reason.starts_with("disk_id: ") && !refusal.is_final, "{refusal:?}");

    let clocks = Clocks { wall: WallMs(1), believed: WallMs(2), up: Mono(3), knows_time: true };
    let renew = HelloRefusal { renew_above: Some(Incarnation(4)), ..HelloRefusal::for_now("a copy") };
    let copy = HelloRefusal::older_copy("start 3: this is an older copy");
    for refusal in [None, Some(renew), Some(copy), Some(HelloRefusal::retired("retired"))] {
        let welcome = Welcome {
            refusal,
            node: NodeId(1),
            nonce: Nonce(2),
            has_replaced: true,
            map: MapVersion(3),
            clock: Stamp(4),
            clocks: Some(clocks),
            release: Release::own(),
            redis_address: "db1:6379".into(),
            greeting: Some(hello),
        };
        assert_eq!(Welcome::read(welcome.clone().to_wire()), Some(welcome));
    }
}

#[test]
fn a_request_that_makes_no_sense_is_refused_with_its_field() {
    let refusal = |kind: operation::Kind| {
        let (answers, mut sent) = mpsc::unbounded_channel();
        let slot = AnswerSlot::new(1, answers, Arc::new(AtomicUsize::new(1)));
        assert!(Asked::read(on_key(KEYSPACE, &key(), kind), slot, 10).is_none());
        let Ok(Sent::Answer(answer)) = sent.try_recv() else { panic!("no answer") };
        match answer.kind {
            Some(answer::Kind::Refused(refusal)) => (refusal.reason(), refusal.message),
            other => panic!("not a refusal: {other:?}"),
        }
    };
    let bad_home = proto::Store { stand_in_for: "x".into(), ..Default::default() };
    let bad_entry = proto::Store { remember: "x".into(), ..Default::default() };
    let bad_node = proto::TreeNode { bits: 99, ..Default::default() };
    let bad_fingerprints = proto::TreeNode { prints: vec![1].into(), ..Default::default() };
    let nodes = |nodes| proto::CompareNodes { partition: 1, nodes, salt: 1 };
    for (kind, field) in [
        (operation::Kind::Store(bad_home), "stand_in_for: "),
        (operation::Kind::Store(bad_entry), "remember: "),
        (
            operation::Kind::FindRequest(proto::FindRequest { request_id: vec![1].into(), age_ms: None }),
            "request_id: ",
        ),
        (operation::Kind::Page(proto::FetchPage { partition: 1 << 16, ..Default::default() }), "partition: "),
        (operation::Kind::CompareNodes(nodes(vec![bad_node])), "nodes: "),
        (operation::Kind::CompareNodes(nodes(vec![bad_fingerprints])), "prints: "),
        (operation::Kind::CompareNodes(nodes(vec![proto::TreeNode::default(); 65])), "nodes: "),
    ] {
        let (reason, message) = refusal(kind);
        assert!(reason == Reason::BadRequest && message.starts_with(field), "{message}");
    }
}
