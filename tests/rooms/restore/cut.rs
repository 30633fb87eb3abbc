//! Transfers beside a restore, in seeded random orders. Drafts, outboxes, the cut and the merge of imports are the real ones.
//!
//! Each key has a shard of its own, and is taken for linearizable. Clocks are skewed, transactions may be slow, and keys are
//! deleted, purged and written again. The last key takes no part in transfers, and its values expire.

use std::collections::BTreeMap;

use quoral::history::cut::{Passes, counts, image_of, stamp_at};
use quoral::types::ids::{LogId, MapVersion, NodeId, Nonce, RequestId};
use quoral::types::time::{ClockReading, Mono, WallMs, WallRange};
use quoral::version::cas::command::{
    Addition, CasWrite, Command, CommandResult, Mutation, Precondition, number_in,
};
use quoral::version::cas::draft::{Draft, Moment};
use quoral::version::cas::holder::{AttemptId, Fate, Holder, Release, RunBy, Token};
use quoral::version::cas::outbox::{Change, Image, Logging, Trim};
use quoral::version::cas::receipts::{Attempt, Outcome};
use quoral::version::cas::version::{CasVersion, Register};
use quoral::version::hlc::Stamp;
use quoral::version::record::Record;
use quoral::version::restored::of_image;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use crate::cas::{ballot, pick, seeds};

const KEYS: usize = 4;
const ACCOUNTS: usize = 3;
const SUM: i64 = 10;
const LOG: LogId = LogId(1);
const CUT: Stamp = Stamp(70);
const SEEDS: u64 = 1_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// The restore stops at the ends of its first drain.
    OnePass,
    /// The logs are read from their ends, although they have changes above the cut before those.
    StartAtTheEnd,
    /// The logs are read from their first changes above the cut, as they are after the scan.
    StartAfterTheScan,
    DrainSkipsHolds,
    /// A second runner imports what it has scanned after the passes began.
    LateScan,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flaw {
    WrongSum,
    WrongValue,
}

/// A transaction that is not decided yet.
struct Transfer {
    holder: Holder,
    /// The writes that have no hold yet.
    writes: Vec<(usize, Mutation, Option<Precondition>)>,
    greatest: Stamp,
}

struct World {
    bug: Option<Bug>,
    random: StdRng,
    time: u64,
    logging: Logging,
    versions: [Option<CasVersion>; KEYS],
    /// The greatest stamp that each key has had. Clocks have passed it when the key is purged.
    purged: [Stamp; KEYS],
    logs: [Vec<Change>; KEYS],
    transfers: Vec<Transfer>,
    fates: BTreeMap<AttemptId, Fate>,
    /// How many steps the runner has taken. It notes the starts, scans and drains, one key at a time.
    steps: usize,
    starts: [usize; KEYS],
    drained: [usize; KEYS],
    passes: Option<Passes<[usize; KEYS]>>,
    ends: Option<[usize; KEYS]>,
    imports: Vec<(usize, Image)>,
}

fn add(amount: i64) -> Mutation {
    Mutation::Add(Addition { amount, min: None, max: None })
}

impl World {
    fn new(bug: Option<Bug>, random: StdRng) -> World {
        World {
            bug,
            random,
            time: 1,
            logging: Logging::UNKNOWN,
            versions: Default::default(),
            purged: Default::default(),
            logs: Default::default(),
            transfers: Vec::new(),
            fates: BTreeMap::new(),
            steps: 0,
            starts: [0; KEYS],
            drained: [0; KEYS],
            passes: None,
            ends: None,
            imports: Vec::new(),
        }
    }

    fn register(&self, key: usize) -> Register {
        self.versions[key].as_ref().map_or(Register::ABSENT, |version| version.register.clone())
    }

    fn run(&mut self, key: usize, command: &Command) -> CommandResult {
        let now = Moment {
            wall: WallRange::exact(WallMs(self.time)),
            stamp: Stamp(self.time + self.random.random_range(0..10)).max(self.purged[key].next()),
            mono: ClockReading { process: Nonce(1), at: Mono(0) },
        };
        let mut draft = Draft::with_logging(self.versions[key].as_ref(), now, self.logging);
        let result = draft.run(command, None);
        if draft.is_changed() {
            self.versions[key] = Some(draft.finish(ballot(self.time)));
        }
        result
    }

    fn write_of(&mut self, mutation: Mutation, condition: Option<Precondition>) -> CasWrite {
        let attempt =
            Attempt { id: RequestId(self.random.random()), id_time: Some(WallMs(1)), is_first: true };
        CasWrite { mutation, condition, ttl_ms: None, attempt }
    }

    /// Takes a transfer one step further, or begins one. Half of them empty their account, and delete it.
    fn transfer(&mut self) {
        let index = self.random.random_range(0..2);
        if index >= self.transfers.len() {
            let from = self.random.random_range(0..ACCOUNTS);
            let to = (from + self.random.random_range(1..ACCOUNTS)) % ACCOUNTS;
            let writes = match (self.register(from).value(), self.random.random_bool(0.5)) {
                (Some(all), true) => vec![
                    (from, Mutation::Delete, Some(Precondition::Value(all.clone()))),
                    (to, add(number_in(Some(all)).expect("a number")), None),
                ],
                _ => vec![(from, add(-1), None), (to, add(1), None)],
            };
            let run_by =
                RunBy { node: NodeId(1), process: Nonce(1), began: WallMs(1), timeout: Default::default() };
            let holder =
                Holder { token: Token([0; 16]), attempt: AttemptId(self.time), run_by: Some(run_by) };
            self.transfers.push(Transfer { holder, writes, greatest: Stamp(0) });
            return;
        }
        let mut transfer = self.transfers.remove(index);
        let Some((key, mutation, condition)) = transfer.writes.pop() else {
            self.fates.insert(transfer.holder.attempt, Fate::AppliedAt(transfer.greatest.next()));
            return;
        };
        self.release(key);
        let write = self.write_of(mutation, condition);
        let result = self.run(key, &Command::Hold { write, holder: transfer.holder, waits: false });
        if result.outcome.is_ok_and(Outcome::has_effect) {
            transfer.greatest = transfer.greatest.max(result.found.stamp);
            self.transfers.push(transfer);
        } else {
            self.fates.insert(transfer.holder.attempt, Fate::Dropped);
        }
    }

    /// Ends a hold if its transaction is decided.
    fn release(&mut self, key: usize) {
        if let Some(holder) = self.register(key).holder()
            && let Some(fate) = self.fates.get(&holder.attempt).copied()
        {
            self.run(key, &Command::Release(Release { holder, fate }));
        }
    }

    fn file(&mut self, key: usize) {
        let changes = self.register(key).changes(LOG);
        if let Some(last) = changes.last() {
            self.run(key, &Command::Trim(Trim { log: LOG, up_to: last.new.stamp }));
        }
        self.logs[key].extend(changes);
    }

    /// Purges a key, deletes an absent one, or puts a value that will expire.
    fn disturb(&mut self, key: usize) {
        let register = self.register(key);
        if register == (Register { stamp: register.stamp, ..Register::ABSENT })
            && self.random.random_bool(0.5)
        {
            self.purged[key] = self.purged[key].max(register.stamp);
            self.versions[key] = None;
        } else if key < ACCOUNTS {
            let write = self.write_of(Mutation::Delete, Some(Precondition::Absent));
            self.run(key, &Command::Write(write));
        } else {
            let write = self.write_of(Mutation::Put(self.time.to_string().into()), None);
            self.run(key, &Command::Write(CasWrite { ttl_ms: Some(15), ..write }));
        }
    }

    fn scan(&mut self, key: usize) {
        self.release(key);
        let image = Image::of(&self.run(key, &Command::Read).found);
        if image.value().is_some() && counts(&image, CUT) {
            self.imports.push((key, image));
        }
    }

    fn note_start(&mut self, key: usize) {
        let log = &self.logs[key];
        let above =
            log.iter().position(|change| change.new.stamp > CUT && self.bug != Some(Bug::StartAtTheEnd));
        self.starts[key] = above.unwrap_or(log.len());
    }

    fn step_runner(&mut self) {
        let key = self.steps % KEYS;
        match (self.steps / KEYS, self.bug) {
            (0, Some(Bug::StartAfterTheScan)) => self.scan(key),
            (1, Some(Bug::StartAfterTheScan)) | (0, _) => self.note_start(key),
            (1, _) => self.scan(key),
            _ if self.ends.is_some() => {}
            _ => self.drain(key),
        }
        self.steps += 1;
    }

    fn drain(&mut self, key: usize) {
        if self.bug != Some(Bug::DrainSkipsHolds) {
            self.release(key);
        }
        self.file(key);
        self.drained[key] = self.logs[key].len();
        if let Some(passes) = &mut self.passes {
            let from = passes.ends()[key];
            for change in &self.logs[key][from..] {
                passes.see(change);
            }
        }
        match &mut self.passes {
            _ if key + 1 < KEYS => {}
            _ if self.bug == Some(Bug::OnePass) => self.ends = Some(self.drained),
            None => self.passes = Some(Passes::new(CUT, self.drained)),
            Some(passes) => self.ends = passes.finish(self.drained),
        }
    }

    /// Runs until well after the passes have ended. Each run has its own pace for each kind of event.
    fn live(&mut self) -> [usize; KEYS] {
        let mut events = Vec::new();
        for event in 0..6 {
            events.extend(std::iter::repeat_n(event, pick(&mut self.random, &[1, 3, 9])));
        }
        let begins_at = self.random.random_range(30..90);
        let mut afterwards = 0;
        while afterwards < 30 {
            self.time += 1;
            afterwards += usize::from(self.ends.is_some());
            let key = self.random.random_range(0..KEYS);
            let may_scan = (KEYS..2 * KEYS).contains(&self.steps)
                || (self.ends.is_some() && self.bug == Some(Bug::LateScan));
            match pick(&mut self.random, &events) {
                0 => self.transfer(),
                1 => self.release(key),
                2 => self.file(key),
                3 => self.disturb(key),
                4 if may_scan => self.scan(key),
                5 if self.time >= begins_at => self.step_runner(),
                _ => {}
            }
        }
        self.ends.expect("the passes have ended")
    }

    /// What the target has, after the imports have arrived in any order.
    fn restored(&mut self, ends: [usize; KEYS]) -> [Image; KEYS] {
        for (key, log) in self.logs.iter().enumerate() {
            let images = log[self.starts[key]..ends[key]].iter().filter_map(|change| image_of(change, CUT));
            self.imports.extend(images.map(|image| (key, image.clone())));
        }
        self.imports.shuffle(&mut self.random);
        let mut records: [Record; KEYS] = std::array::from_fn(|_| of_image(&Image::ABSENT));
        for (key, image) in &self.imports {
            records[*key].merge(&of_image(image)).expect("both are `cas`");
        }
        records.map(|record| Image::of(&record.cas().expect("it is `cas`").register))
    }
}

fn flaws_of(bug: Option<Bug>, random: StdRng) -> Vec<Flaw> {
    let mut world = World::new(bug, random);
    // This value is older than the log.
    let write = world.write_of(add(SUM), None);
    world.run(0, &Command::Write(write));
    let mut expected: [Image; KEYS] = std::array::from_fn(|key| Image::of(&world.register(key)));
    world.logging = Logging { as_of: MapVersion(LOG.0), open: Some(LOG), is_in_doubt: false };

    let ends = world.live();
    let restored = world.restored(ends);
    for (key, log) in world.logs.iter().enumerate() {
        if let Some(last) = log[..ends[key]].iter().rfind(|change| change.new.stamp <= CUT) {
            expected[key] = last.new.clone();
        }
    }
    let mut flaws = Vec::new();
    let balances = restored[..ACCOUNTS].iter().map(|image| number_in(image.value()).expect("a number"));
    if balances.sum::<i64>() != SUM {
        flaws.push(Flaw::WrongSum);
    }
    // The stamps of tombstones may differ.
    if restored.iter().zip(&expected).any(|(is, was)| is != was && is.value().or(was.value()).is_some()) {
        flaws.push(Flaw::WrongValue);
    }
    flaws
}

#[test]
fn a_restore_has_whole_transfers_and_the_last_value_of_each_key_up_to_the_cut() {
    for (seed, random) in seeds(SEEDS) {
        assert_eq!(flaws_of(None, random), [], "seed {seed}");
    }
}

#[test]
fn each_rule_of_the_cut_is_needed() {
    for (bug, flaw) in [
        (Bug::OnePass, Flaw::WrongSum),
        (Bug::StartAtTheEnd, Flaw::WrongValue),
        (Bug::StartAfterTheScan, Flaw::WrongValue),
        (Bug::DrainSkipsHolds, Flaw::WrongSum),
        (Bug::LateScan, Flaw::WrongSum),
    ] {
        assert!(seeds(SEEDS).any(|(_, random)| flaws_of(Some(bug), random).contains(&flaw)), "{bug:?}");
    }
}

#[test]
fn the_cut_has_the_whole_millisecond_and_the_stamps_that_have_run_ahead() {
    let at = WallMs(1_000);
    assert_eq!(stamp_at(at, Stamp(5)).next(), Stamp::at(WallMs(1_001)));
    let ahead = Stamp::at(WallMs(9_000));
    assert_eq!(stamp_at(at, ahead), ahead);
    assert!(stamp_at(WallMs(u64::MAX), ahead) > ahead);
}
