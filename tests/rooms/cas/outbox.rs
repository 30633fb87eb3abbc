//! The outbox of one key: what goes into it, what must not, and when writes wait for it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quoral::dynamodb::write::{self, ItemWrite, Wanted};
use quoral::machine::Machine as _;
use quoral::quorum::cas::messages::{Arrival, CommandId, Effect, Event, Plan, Response};
use quoral::quorum::cas::proposer::Proposer;
use quoral::quorum::tally::Tally;
use quoral::redis::reply::Protocol;
use quoral::types::ids::{KeyspaceId, LogId, NodeId, RequestId};
use quoral::types::limits::{HOLD_WAIT, OUTBOX_BYTES, OUTBOX_ENTRY_BYTES};
use quoral::types::policy::Conflicts;
use quoral::types::time::{ClockReading, Mono, WallMs, WallRange};
use quoral::types::value_kind::ValueKind;
use quoral::version::cas::command::{CasWrite, Command, CommandResult, Mutation, Precondition};
use quoral::version::cas::draft::{Draft, Moment};
use quoral::version::cas::holder::{AttemptId, Fate, Holder, Release, Token};
use quoral::version::cas::outbox::{Change, Date, Entry, Image, Logging, Origin, Trim};
use quoral::version::cas::program::{Framing, Program, Step};
use quoral::version::cas::receipts::{Attempt, Obstacle, Outcome};
use quoral::version::cas::version::{CasVersion, Register};
use quoral::version::codec::{decode_record, encode_record, for_backup};
use quoral::version::hlc::Stamp;
use quoral::version::record::{Payload, Record};
use quoral::version::restored::{hashed, restored};

use super::draft::{any_moment, any_write};
use super::*;

const LOG: LogId = LogId(5);
const BEFORE: Logging = Logging { as_of: MapVersion(4), open: None, is_in_doubt: false };
const OPEN: Logging = Logging { as_of: MapVersion(5), open: Some(LOG), is_in_doubt: false };
const CLOSED: Logging = Logging { as_of: MapVersion(6), open: None, is_in_doubt: false };
const REOPENED: Logging = Logging { as_of: MapVersion(7), open: Some(LogId(7)), is_in_doubt: false };
const NOW: Moment = Moment {
    wall: WallRange::exact(WallMs(1)),
    stamp: Stamp(1),
    mono: ClockReading { process: Nonce(1), at: Mono(0) },
};
const TRIM_ALL: Command = Command::Trim(Trim { log: LOG, up_to: Stamp(u64::MAX) });

fn holder(attempt: u64) -> Holder {
    Holder::named(Token([1; 16]), AttemptId(attempt))
}

fn release(attempt: u64, fate: Fate) -> Command {
    Command::Release(Release { holder: holder(attempt), fate })
}

fn write(id: u128, mutation: Mutation) -> CasWrite {
    let attempt = Attempt { id: RequestId(id), id_time: Some(WallMs(1)), is_first: true };
    CasWrite { mutation, condition: None, ttl_ms: None, attempt }
}

fn put(id: u128, bytes: usize) -> CasWrite {
    write(id, Mutation::Put(vec![b'7'; bytes].into()))
}

/// A key whose versions are all decided.
#[derive(Clone, Default)]
struct Key(Option<CasVersion>);

impl Key {
    /// It has a value, and two changes that wait for `LOG`.
    fn written_twice(bytes: usize) -> Key {
        let mut key = Key::default();
        for id in [1, 2] {
            key.run(OPEN, Command::Write(put(id, bytes)));
        }
        key
    }

    fn run(&mut self, logging: Logging, command: Command) -> CommandResult {
        let mut draft = Draft::with_logging(self.0.as_ref(), NOW, logging);
        let result = draft.run(&command, None);
        if draft.is_changed() {
            self.0 = Some(draft.finish(ballot(1)));
        }
        result
    }

    fn register(&self) -> &Register {
        &self.0.as_ref().expect("it is written").register
    }

    fn record(&self) -> Record {
        Record::Cas(Arc::new(self.0.clone().expect("it is written")))
    }

    fn origins(&self, log: LogId) -> Vec<Origin> {
        self.register().changes(log).iter().map(|change| change.origin).collect()
    }
}

/// The register of a draft, with its outbox.
fn peek(draft: &mut Draft) -> Register {
    draft.run(&Command::Trim(Trim { log: LOG, up_to: Stamp(0) }), None).found
}

/// The stamps of tombstones are left out, because they move without a change.
fn content(image: &Image) -> Image {
    if image.value().is_some() { image.clone() } else { Image::ABSENT }
}

fn any_command(random: &mut StdRng, now: &Register) -> Command {
    let attempt = random.random_range(1..=2);
    let stamp = Stamp((now.stamp.0 + 2).saturating_sub(random.random_range(0..6)));
    match random.random_range(0..10) {
        0 => Command::Hold { write: any_write(random, now.stamp), holder: holder(attempt), waits: false },
        1 | 2 => release(attempt, pick(random, &[Fate::Dropped, Fate::Applied, Fate::AppliedAt(stamp)])),
        3 => Command::Trim(Trim { log: pick(random, &[LOG, LOG, LogId(3)]), up_to: stamp }),
        4 => Command::Read,
        _ => Command::Write(any_write(random, now.stamp)),
    }
}

/// What a filer has taken from a key, and each value that a reader could have seen there.
#[derive(Default)]
struct Watched {
    filed: Vec<Change>,
    seen: Vec<Image>,
}

impl Watched {
    fn run(&mut self, draft: &mut Draft, random: &mut StdRng, seed: u64) {
        let before = peek(draft);
        let command = any_command(random, &before);
        if let Command::Trim(Trim { log: LOG, up_to }) = command {
            self.filed.extend(before.changes(LOG).into_iter().filter(|change| change.new.stamp <= up_to));
        }
        let result = if random.random() {
            Some(draft.run(&command, None))
        } else {
            draft.run_in_place(&command, None)
        };
        let after = peek(draft);
        if result.is_none() || matches!(command, Command::Hold { .. } | Command::Read) {
            assert_eq!(after.changes(LOG), before.changes(LOG), "seed {seed}: {command:?}");
        }
        if matches!(command, Command::Release(_) | Command::Trim(_)) {
            assert!(result.is_some(), "seed {seed}: {command:?} needs room on a disk");
        }
        let tells_outbox = result.is_some_and(|result| result.found.outbox.is_some());
        assert!(!tells_outbox || matches!(command, Command::Trim(_)), "seed {seed}: {command:?}");
        if after.value().is_some() && after.stamp != before.stamp {
            self.seen.push(Image::of(&after));
        }
    }

    fn check(&self, register: &Register, seed: u64) {
        let all = [self.filed.clone(), register.changes(LOG)].concat();
        let mut replayed = Image::ABSENT;
        for Change { old, new, .. } in &all {
            assert_eq!(content(old), content(&replayed), "seed {seed}");
            assert!(replayed.stamp <= old.stamp && old.stamp < new.stamp, "seed {seed}");
            assert!(old.value().is_some() || new.value().is_some(), "seed {seed}: nothing has changed");
            replayed = new.clone();
        }
        assert_eq!(content(&replayed), content(&Image::of(register)), "seed {seed}");
        assert!(self.seen.iter().all(|seen| all.iter().any(|change| change.new == *seen)), "seed {seed}");
        // The value of a transaction may expire in its release, before a reader sees it.
        let of_clients = all.iter().filter(|change| change.origin == Origin::Client);
        let mut values = of_clients.filter(|change| change.new.value().is_some());
        assert!(values.all(|change| self.seen.contains(&change.new)), "seed {seed}");
    }
}

#[test]
fn a_trim_sends_the_value_back_only_while_a_change_is_left() {
    let mut key = Key::written_twice(100);
    let mut changes = key.register().changes(LOG);
    let first = Command::Trim(Trim { log: LOG, up_to: changes.remove(0).new.stamp });
    assert_eq!(key.run(OPEN, first).found.changes(LOG), changes);
    assert_eq!((key.run(OPEN, TRIM_ALL).found.bytes(), key.register().bytes()), (0, 100));
}

#[test]
fn whatever_runs_the_changes_form_a_chain_that_replays_to_the_register() {
    let mut origins = std::collections::HashSet::new();
    for (seed, mut random) in seeds(100) {
        let mut watched = Watched::default();
        let mut base: Option<CasVersion> = None;
        for number in 0..30 {
            let has_outbox = base.as_ref().is_some_and(|base| base.register.outbox.is_some());
            let logging = if has_outbox && random.random() { BEFORE } else { OPEN };
            let mut draft = Draft::with_logging(base.as_ref(), any_moment(&mut random), logging);
            for _ in 0..random.random_range(0..5) {
                watched.run(&mut draft, &mut random, seed);
            }
            if draft.is_changed() {
                base = Some(draft.finish(ballot(number)));
            }
            let Some(version) = &base else { continue };
            watched.check(&version.register, seed);
            assert!(version.register.outbox.as_ref().is_none_or(|outbox| !outbox.entries.is_empty()));
            let record = Record::Cas(Arc::new(version.clone()));
            assert_eq!(decode_record(&encode_record(&record)).ok(), Some(record), "seed {seed}");
        }
        origins.extend(watched.filed.iter().map(|change| change.origin));
    }
    assert_eq!(origins.len(), 3);
}

#[test]
fn a_record_without_an_outbox_keeps_its_bytes() {
    let mut logged = Key::written_twice(1);
    let mut plain = Key::default();
    for id in [1, 2] {
        plain.run(BEFORE, Command::Write(put(id, 1)));
    }
    logged.run(OPEN, TRIM_ALL);
    for key in [logged, plain] {
        assert_eq!(postcard::to_extend(key.register(), Vec::new()), Ok(vec![2, 0, 1, b'7', 0, 0]));
    }
}

#[test]
fn an_entry_has_no_more_bytes_than_it_counts() {
    let wall = WallMs(u64::MAX);
    let stamp = Stamp(u64::MAX);
    let payload = Payload::Value(vec![0; 1 << 21].into());
    let old = Image { stamp, payload, kind: ValueKind::Bytes, expires_at: Some(wall) };
    let entry = Entry { stamp, date: Date::new(wall, true), origin: Origin::Transaction, old };
    let encoded = postcard::to_extend(&entry, Vec::new()).expect("a Vec takes it");
    assert!(encoded.len() <= entry.old.bytes() + OUTBOX_ENTRY_BYTES);
}

#[test]
fn entries_stay_in_their_log_whichever_map_the_coordinator_has() {
    let after = |logging, command| {
        let mut key = Key::written_twice(1);
        key.run(logging, command);
        (key.origins(LOG).len(), key.origins(LogId(7)).len(), key)
    };
    for (logging, expected) in [(BEFORE, (3, 0)), (OPEN, (3, 0)), (CLOSED, (0, 0)), (REOPENED, (0, 1))] {
        let (old, new, _) = after(logging, Command::Write(put(3, 1)));
        assert_eq!((old, new), expected, "{logging:?}");
    }
    assert_eq!(after(CLOSED, Command::Read).2.register().outbox, None);
    let (.., mut key) = after(REOPENED, Command::Write(put(3, 1)));
    key.run(OPEN, Command::Write(put(4, 1)));
    key.run(OPEN, TRIM_ALL);
    assert_eq!(key.origins(LogId(7)).len(), 2);
}

#[test]
fn a_tombstone_with_an_outbox_has_no_value_but_is_not_dead() {
    let mut key = Key::written_twice(1);
    key.run(OPEN, Command::Write(write(3, Mutation::Delete)));
    assert_eq!((key.record().live(WallMs(0)).len(), key.record().dead_since()), (0, None));
    key.run(OPEN, TRIM_ALL);
    assert!(key.record().dead_since().is_some());
}

#[test]
fn backups_and_imports_drop_the_outbox() {
    let bytes = Bytes::from(encode_record(&Key::written_twice(1).record()));
    let records = [
        decode_record(&for_backup(bytes.clone()).expect("it is sound")).ok(),
        decode_record(&hashed(&bytes).expect("it is sound")).ok(),
        restored(&bytes, Conflicts::Cas).ok(),
    ];
    for record in records {
        assert_eq!(record.expect("it is sound").cas().expect("its policy stays").register.outbox, None);
    }
}

#[test]
fn the_delete_of_an_expired_item_counts_as_an_expiry() {
    for (change, origin) in [(write::Change::Delete, Origin::Client), (write::Change::Expire, Origin::Expiry)]
    {
        let item = ItemWrite { table: KeyspaceId(2), change, condition: None, wanted: Wanted::default() };
        let mut key = Key::written_twice(1);
        key.run(OPEN, Command::Write(write(3, Mutation::Item(item.into()))));
        assert_eq!((key.register().value(), key.origins(LOG)[2]), (None, origin));
    }
}

#[test]
fn a_full_outbox_refuses_new_values_and_nothing_else() {
    let full = Key::written_twice(OUTBOX_BYTES);
    let hold = |write| Command::Hold { write, holder: holder(1), waits: false };
    for command in [Command::Write(put(3, 1)), hold(put(3, 1))] {
        let mut key = full.clone();
        assert_eq!(key.run(OPEN, command.clone()).outcome, Err(Obstacle::OutboxFull(LOG)));
        assert_eq!(key.0, full.0);
        assert!(key.clone().run(CLOSED, command.clone()).outcome.is_ok_and(Outcome::has_effect));
        key.run(OPEN, TRIM_ALL);
        assert!(key.run(OPEN, command).outcome.is_ok_and(Outcome::has_effect));
    }
    let outcome = |write| full.clone().run(OPEN, Command::Write(write)).outcome;
    assert_eq!(outcome(put(2, OUTBOX_BYTES)), Ok(Outcome::Applied { stamp: Stamp(2), sum: 0 }), "a repeat");
    assert_eq!(
        outcome(CasWrite { condition: Some(Precondition::Absent), ..put(3, 1) }),
        Ok(Outcome::Unchanged)
    );
    assert_eq!(outcome(write(3, Mutation::Delete)), Ok(Outcome::Applied { stamp: Stamp(3), sum: 0 }));

    let mut key = full.clone();
    assert!(key.run(OPEN, hold(write(3, Mutation::Get))).outcome.is_ok());
    assert_eq!(key.run(OPEN, hold(put(4, 1))).outcome, Err(Obstacle::OutboxFull(LOG)), "an amendment");
    assert!(key.run(OPEN, hold(write(5, Mutation::Delete))).outcome.is_ok());
    key.run(OPEN, release(1, Fate::Applied));
    assert_eq!(key.origins(LOG), [Origin::Client, Origin::Client, Origin::Transaction]);
}

#[test]
fn a_full_outbox_lets_redis_commands_delete_the_key() {
    let run = |commands: &[&'static str]| {
        let step = |line: &&'static str| Step::Command(line.split(' ').map(Bytes::from).collect());
        let steps = commands.iter().map(step).collect();
        let program = Program {
            steps,
            framing: Framing::Pipeline,
            protocol: Protocol::default(),
            value_limit: OUTBOX_BYTES,
        };
        let mut key = Key::written_twice(OUTBOX_BYTES);
        let result = key.run(OPEN, Command::Write(write(3, Mutation::Redis(program.into()))));
        result.outcome.map(|_| key.register().value().is_none())
    };
    for deleting in [&["DEL k"][..], &["unlink k"], &["getdel k"], &["exists k", "del k"]] {
        assert_eq!(run(deleting), Ok(true), "{deleting:?}");
    }
    for storing in [&["del k", "set k 1"][..], &["expire k 9"]] {
        assert_eq!(run(storing), Err(Obstacle::OutboxFull(LOG)), "{storing:?}");
    }
}

/// Runs a coordinator whose replicas all have `key`, until it waits. Returns the outcomes that it has told.
fn coordinate(
    machine: &mut Proposer,
    key: &mut Key,
    now: Mono,
    event: Event,
) -> Vec<Result<Outcome, Obstacle>> {
    let mut events = std::collections::VecDeque::from([event]);
    let mut outcomes = Vec::new();
    let plan = Plan {
        ballot: ballot(2),
        low_water: BallotNumber(0),
        voters: Tally::new([NodeId(1)], 1),
        has_room: true,
        quick: None,
        is_usual_coordinator: false,
        distance: Duration::ZERO,
        moment: NOW,
        logging: OPEN,
        random: 0,
    };
    while let Some(event) =
        events.pop_front().or_else(|| machine.wants_plan().then(|| Event::Begin(plan.clone())))
    {
        let mut effects = Vec::new();
        machine.checked_step(now, event, &mut effects);
        for effect in effects {
            let (poll, response) = match effect {
                Effect::Prepare(poll, _) => (poll, Response::Promised(key.0.clone().map(Arc::new))),
                Effect::Accept(poll, version, _) => {
                    key.0 = Some(CasVersion::clone(&version));
                    (poll, Response::Accepted)
                }
                Effect::Answer(_, answer) => {
                    outcomes.push(answer.expect("it is decided").result.outcome);
                    continue;
                }
                _ => continue,
            };
            events.push_back(Event::Heard(poll, NodeId(1), Some(response)));
        }
    }
    outcomes
}

#[test]
fn a_write_waits_at_its_coordinator_and_shares_the_version_of_the_trim() {
    let submit =
        |id, command| Event::Submit(CommandId(id), command, Arrival::Usual, Mono(0) + Duration::from_secs(5));
    let mut key = Key::written_twice(OUTBOX_BYTES);
    let mut machine = Proposer::new(None);
    assert_eq!(coordinate(&mut machine, &mut key, Mono(0), submit(1, Command::Write(put(3, 1)))), []);
    let given_up = coordinate(&mut machine.clone(), &mut key.clone(), Mono(0) + HOLD_WAIT, Event::Alarm);
    assert_eq!(given_up, [Err(Obstacle::OutboxFull(LOG))]);
    let outcomes = coordinate(&mut machine, &mut key, Mono(0), submit(2, TRIM_ALL));
    assert_eq!(outcomes, [Ok(Outcome::Applied { stamp: Stamp(3), sum: 0 }), Ok(Outcome::Unchanged)]);
    assert_eq!(key.origins(LOG), [Origin::Client]);
}
