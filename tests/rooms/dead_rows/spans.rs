//! A page is the same with and without spans, whatever was written and read before it.

use std::ops::{Bound, RangeBounds as _};
use std::sync::atomic::{AtomicUsize, Ordering};

use quoral::quorum::omission::{DeadBy, Omission, Omitted};
use quoral::replica::dead_spans::DeadSpans;
use quoral::replica::scan::{self, PageRequest};
use quoral::storage::span::Span;
use quoral::storage::{Batch, Storage, StorageError, Visit, Write};
use quoral::types::ids::{ActorEpoch, Incarnation, MapVersion, NodeId, Nonce};
use quoral::types::time::WallMs;
use quoral::version::cas::holder::{AttemptId, Holder, Token};
use quoral::version::cas::receipts::Receipts;
use quoral::version::cas::version::{BallotNumber, CasBallot, CasVersion, Hold, Register};
use quoral::version::codec;
use quoral::version::dvv::{Actor, Context, Dot};
use quoral::version::fingerprint::RecordFingerprint;
use quoral::version::hlc::Stamp;
use quoral::version::record::{Payload, Record, Sibling};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{ALL, Replica, batch, lww, row_of, storage_key, suffix, tombstone, value};

const ROWS: u32 = 80;
/// So few rows fill spans of all sizes.
const SPAN_ROWS: [u64; 3] = [8, 20, 60];
const ANY: Omission =
    Omission { by: DeadBy { now: WallMs(5), epoch: MapVersion(0) }, most: u64::MAX, reads: u64::MAX };

/// The listed rows, whether more follow, and what was left out.
type Page = (Vec<u32>, bool, Omitted);

fn read(replica: &Replica, storage: &dyn Storage, request: &PageRequest, omission: Omission) -> Page {
    let omit = Some((omission, &replica.spans));
    let (page, omitted) = scan::page_omitting(storage, request, omit).expect("readable");
    (page.entries.iter().map(|(suffix, _)| row_of(suffix)).collect(), page.more, omitted)
}

fn model(replica: &Replica, request: &PageRequest, omission: Omission) -> Page {
    let range = (request.from.clone(), request.to.clone());
    let mut rows =
        Vec::from_iter(replica.rows().into_iter().filter(|(row, _)| range.contains(&suffix(*row))));
    if request.reverse {
        rows.reverse();
    }
    let (mut listed, mut omitted, mut has_ended) = (Vec::new(), Omitted::default(), false);
    for (row, record) in rows {
        if has_ended {
            return (listed, true, omitted);
        }
        let is_dead = record.live(omission.by.now).is_empty();
        if is_dead && listed.len() + 1 < request.items && omitted.rows < omission.most {
            omitted.rows += 1;
            omitted.sum =
                omitted.sum.wrapping_add(RecordFingerprint::of(&storage_key(row), record.digest()).0);
        } else {
            listed.push(row);
            has_ended = is_dead || listed.len() == request.items;
        }
    }
    (listed, false, omitted)
}

/// A storage in which a write happens after a scan has read some rows.
struct Racing<'a> {
    replica: &'a Replica,
    rows_before: AtomicUsize,
    write: (u32, Option<Record>),
}

impl Storage for Racing<'_> {
    fn scan(
        &self,
        from: Bound<&[u8]>,
        to: Bound<&[u8]>,
        reverse: bool,
        visit: Visit<'_>,
    ) -> Result<(), StorageError> {
        self.replica.storage.scan(from, to, reverse, &mut |key, value| {
            if self.rows_before.fetch_sub(1, Ordering::Relaxed) == 0 {
                self.replica.set(self.write.0, self.write.1.as_ref());
            }
            visit(key, value)
        })
    }

    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.replica.storage.get(key)
    }

    fn write(&self, batch: &Batch) -> Result<(), StorageError> {
        self.replica.storage.write(batch)
    }

    fn sync(&self) -> Result<(), StorageError> {
        self.replica.storage.sync()
    }

    fn disk_bytes(&self) -> u64 {
        self.replica.storage.disk_bytes()
    }
}

fn draw_record(rng: &mut StdRng, stamp: u64) -> Option<Record> {
    match rng.random_range(0..20) {
        0 => Some(value(stamp)),
        1..5 => None,
        5..8 => Some(lww(stamp, Payload::Value("value".into()), Some(WallMs(rng.random_range(0..6))))),
        _ => Some(tombstone(stamp)),
    }
}

fn draw_read(rng: &mut StdRng) -> (PageRequest, Omission) {
    let mut bound = || match rng.random_range(0..6) {
        0 => Bound::Included(suffix(rng.random_range(0..ROWS))),
        1 => Bound::Excluded(suffix(rng.random_range(0..ROWS))),
        _ => Bound::Unbounded,
    };
    let (from, to) = (bound(), bound());
    let request =
        PageRequest { from, to, reverse: rng.random_bool(0.5), items: rng.random_range(1..9), ..ALL };
    let most = if rng.random_bool(0.7) { u64::MAX } else { rng.random_range(0..ROWS).into() };
    (request, Omission { by: DeadBy::time(WallMs(rng.random_range(3..9))), most, ..ANY })
}

#[test]
fn a_page_equals_that_of_a_plain_model_after_any_writes_races_and_losses() {
    for seed in 0..6 {
        let rng = &mut StdRng::seed_from_u64(seed);
        let most_bytes = if seed % 3 == 0 { 700 } else { 1 << 20 };
        let replica = Replica::new(DeadSpans::new(SPAN_ROWS, most_bytes));
        (0..ROWS).for_each(|row| replica.set(row, Some(&tombstone(1))));
        for step in 2..150 {
            let row = rng.random_range(0..ROWS);
            let record = draw_record(rng, step);
            let (request, omission) = draw_read(rng);
            let check = |(request, omission): (PageRequest, Omission)| {
                let page = read(&replica, &replica.storage, &request, omission);
                assert_eq!(
                    page,
                    model(&replica, &request, omission),
                    "seed {seed}, step {step}: {request:?}"
                );
            };
            match rng.random_range(0..10) {
                0..3 => replica.set(row, record.as_ref()),
                3..5 => {
                    // The write is near the rows that the scan must read again.
                    replica.set(row, Some(&tombstone(step + 1_000)));
                    let rows_before = rng.random_range(0..8).into();
                    read(
                        &replica,
                        &Racing { replica: &replica, rows_before, write: (row, record) },
                        &request,
                        omission,
                    );
                }
                5..7 => {
                    let batch = batch(row, record.as_ref());
                    replica.spans.writing(batch.writes.iter().map(Write::key), || {
                        check((request, omission));
                        replica.storage.write(&batch).expect("written");
                        check(draw_read(rng));
                    });
                }
                7 => {
                    (row..row + 3).for_each(|row| replica.storage.write(&batch(row, None)).expect("written"));
                    replica.spans.forget(&Span::through(&storage_key(row), &storage_key(row + 2)));
                }
                _ => check((request, omission)),
            }
            check(draw_read(rng));
            assert!(replica.spans.bytes() <= SPAN_ROWS.len() * most_bytes);
        }
    }
}

#[test]
fn a_cas_row_is_left_out_only_if_it_is_a_tombstone_with_a_vote_of_this_epoch() {
    let ballot = CasBallot { epoch: MapVersion(2), number: BallotNumber(1), process: Nonce(1), sequel: 0 };
    let deleted =
        CasVersion { ballot, is_vote: true, register: Register::ABSENT, receipts: Receipts::default() };
    let payload = Payload::Value("value".into());
    let expired = Register { payload, expires_at: Some(WallMs(1)), ..Register::ABSENT };
    let left_out = |version: CasVersion, epochs: &[u64]| {
        let replica = Replica::new(DeadSpans::new(SPAN_ROWS, 1 << 20));
        let record = Record::Cas(version.into());
        (0..10).for_each(|row| replica.set(row, Some(&record)));
        let rows = |epoch: &u64| {
            let omission = Omission { by: DeadBy { epoch: MapVersion(*epoch), ..ANY.by }, ..ANY };
            read(&replica, &replica.storage, &ALL, omission).2.rows
        };
        Vec::from_iter(epochs.iter().map(rows))
    };
    assert_eq!(left_out(deleted.clone(), &[2, 3, 2]), [10, 0, 10]);
    assert_eq!(left_out(CasVersion { is_vote: false, ..deleted.clone() }, &[2]), [0]);
    assert_eq!(left_out(CasVersion { register: expired, ..deleted.clone() }, &[2]), [0]);
    let hold = Hold { holder: Holder::named(Token([0; 16]), AttemptId(1)), change: None };
    let held = Register { hold: Some(hold.into()), ..Register::ABSENT };
    assert_eq!(left_out(CasVersion { register: held, ..deleted }, &[2]), [0]);
}

/// A wrong answer here would only make scans slow, so no other test would notice it.
#[test]
fn a_live_row_of_each_policy_is_recognised_without_decoding_it() {
    let (payload, expires_at) = (Payload::Value("value".into()), Some(WallMs(5)));
    let actor = Actor { node: NodeId(1), incarnation: Incarnation(2), epoch: ActorEpoch(3) };
    let mut past = Context::new();
    past.insert(Dot { actor, counter: 1 });
    let dot = Dot { actor, counter: 2 };
    let sibling = Sibling { dot, past, request: None, stamp: Stamp(1), payload: payload.clone(), expires_at };
    let ballot = CasBallot { epoch: MapVersion(2), number: BallotNumber(1), process: Nonce(1), sequel: 0 };
    let register = Register { payload: payload.clone(), expires_at, ..Register::ABSENT };
    let version = CasVersion { ballot, is_vote: true, register, receipts: Receipts::default() };
    let records = [lww(1, payload, expires_at), Record::Siblings(vec![sibling]), Record::Cas(version.into())];
    let at = |now| {
        records.each_ref().map(|record| codec::surely_has_value(&codec::encode_record(record), WallMs(now)))
    };
    assert_eq!([at(4), at(5)], [[true; 3], [false, false, true]]);
}
