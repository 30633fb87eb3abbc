//! Makes the next version of a key from the newest one and some commands, each of which sees the result of those before it.
//!
//! Invariants:
//! 1. Each write that takes effect gets a greater stamp than the one before.
//! 2. No command sees a value that has expired.
//! 3. Only the release of its holder changes a held key, and only that holder replaces its hold.
//! 4. In a keyspace with a history, each change of the key is in the outbox until a trim removes it.

use std::sync::Arc;

use super::annex::{Annex, Topic};
use super::command::{Addition, CasWrite, Command, CommandResult, Mutation, number_in};
use super::holder::{Fate, Holder, Release};
use super::outbox::{Date, Image, Logging, Origin};
use super::program::{Interpreter, Program};
use super::program_reply::ProgramReply;
use super::receipts::{Attempt, Obstacle, Outcome, Receipts, ReplyNote, Serial};
use super::version::{CasBallot, CasVersion, Hold, PendingChange, Register};
use crate::dynamodb::write::{Change, Effect, ItemReply, ItemWrite};
use crate::redis::slot::Decoded;
use crate::types::hash;
use crate::types::ids::LogId;
use crate::types::limits::{
    ANNEX_BYTES, CAS_RECEIPT_VERSIONS, CAS_RECEIPTS, CAS_RECEIPTS_IN_DOUBT, CAS_RECEIPTS_UNDECIDED,
};
use crate::types::time::{ClockReading, WallMs, WallRange};
use crate::types::value_kind::ValueKind;
use crate::version::hlc::Stamp;
use crate::version::payload::Payload;

/// The clocks of the coordinator, at a moment when all commands of the version had arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Moment {
    /// Values expire by its earliest time, and a new TTL counts from its latest.
    pub wall: WallRange,
    /// Greater than all stamps that the node has seen. So a key's stamp also grows across the purge of its tombstone.
    pub stamp: Stamp,
    /// Receipts age by this one.
    pub mono: ClockReading,
}

/// What the coordinator knows about the version that a draft builds on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Footing {
    /// It is decided, and the key has had this coordinator for a while.
    Settled,
    /// It is decided, but writes that were sent to the former coordinator may still be repeated. Rule 1 of the receipts would refuse
    /// those that have not taken effect, so more receipts are kept.
    TakenOver,
    /// It may never be decided. So its receipts must not go into an annex, and more of them are kept.
    Undecided,
}

/// A version in the making.
#[derive(Debug)]
pub struct Draft {
    register: Register,
    /// The collection in `register`, if a program has decoded it. Otherwise each program of the version would decode it again.
    decoded: Decoded,
    receipts: Receipts,
    annex: Annex,
    /// The log that gets the changes. The outbox of `register` belongs to it.
    log: Option<LogId>,
    date: Date,
    now: Moment,
    is_aging: bool,
    is_changed: bool,
    interpreter: Interpreter,
    /// The reply of the command that has just run.
    reply: Option<ProgramReply>,
    /// Those whose releases have run.
    released: Vec<Holder>,
}

impl Draft {
    /// `base` is `None` for a key without a record.
    pub fn new(base: Option<&CasVersion>, now: Moment) -> Draft {
        Draft::with_logging(base, now, Logging::UNKNOWN)
    }

    /// Like [`Draft::new`], for a keyspace that may have a history. The outbox of a closed log is thrown away.
    pub fn with_logging(base: Option<&CasVersion>, now: Moment, logging: Logging) -> Draft {
        let none = Receipts::default();
        let receipts = base.map_or(&none, |base| &base.receipts);
        let mut register = base.map_or(Register::ABSENT, |base| base.register.clone());
        let log = logging.log_of(register.outbox.as_deref());
        let of_closed_log = register.outbox.take_if(|outbox| Some(outbox.log) != log);
        let mut draft = Draft {
            register,
            decoded: Decoded::default(),
            receipts: receipts.next(now.mono),
            annex: Annex::default(),
            log,
            date: Date::new(now.wall.believed, logging.is_in_doubt),
            now,
            is_aging: receipts.is_made_by(now.mono.process),
            is_changed: of_closed_log.is_some(),
            interpreter: Interpreter::default(),
            reply: None,
            released: Vec::new(),
        };
        draft.expire();
        draft
    }

    /// Sets the Lua interpreter. Without one, each script fails.
    pub fn with_interpreter(self, interpreter: Interpreter) -> Draft {
        Draft { interpreter, ..self }
    }

    /// Carries out one command. See [`Receipts::find`] for `sent_in`.
    pub fn run(&mut self, command: &Command, sent_in: Option<Serial>) -> CommandResult {
        let result = self.result_of(command, sent_in);
        if result.has_details()
            && let (Some(write), Ok(outcome)) = (command.write(), result.outcome)
            && Topic::details_of(write, outcome).is_some()
        {
            self.annex.details.push(result.clone());
        }
        result
    }

    fn result_of(&mut self, command: &Command, sent_in: Option<Serial>) -> CommandResult {
        let outcome = match command {
            Command::Read => Ok(Outcome::Unchanged),
            Command::Write(write) => self.write_once(write, None, sent_in),
            Command::Hold { write, holder, waits } => self.hold_once(write, *holder, *waits, sent_in),
            Command::Release(release) => Ok(self.release(*release)),
            Command::Recall(id) => {
                self.is_changed = true;
                self.receipts.recall(*id)
            }
            Command::Trim(trim) => {
                let is_trimmed = self.register.trim(*trim);
                self.is_changed |= is_trimmed;
                // The filer needs the value only as the new image of a change that is left.
                let is_done = is_trimmed && self.register.outbox.is_none();
                let found = if is_done { Register::ABSENT } else { self.register.clone() };
                return CommandResult { outcome: Ok(Outcome::Unchanged), found, reply: None };
            }
        };
        // Without a version of this process, the pinned receipts would never grow old.
        self.is_changed |= outcome == Err(Obstacle::TooManyPinned) && !self.is_aging;
        let untold = Register { stamp: self.stamp_of_hold(command), ..Register::ABSENT };
        if command.has_reply() {
            let reply = self.reply.take().or_else(|| CommandResult::of_receipt(outcome.ok()?).reply);
            return CommandResult { outcome, found: untold, reply };
        }
        let tells_value = match command {
            Command::Read => true,
            Command::Write(write) => {
                write.mutation == Mutation::GetAndTouch || outcome == Ok(Outcome::Unchanged)
            }
            Command::Hold { write, .. } => write.mutation == Mutation::Get && outcome.is_ok(),
            Command::Release(_) | Command::Recall(_) | Command::Trim(_) => false,
        };
        let found = if tells_value { self.register.without_outbox() } else { untold };
        CommandResult { outcome, found, reply: None }
    }

    /// The stamp that the commit of this command's transaction must exceed. It is 0 for all other commands.
    fn stamp_of_hold(&self, command: &Command) -> Stamp {
        match (command, &self.register.hold) {
            (Command::Hold { holder, .. }, Some(hold))
                if holder.run_by.is_some() && hold.holder.is(holder) =>
            {
                hold.change.as_ref().map_or(self.register.stamp, |change| change.stamp)
            }
            _ => Stamp::default(),
        }
    }

    /// Like [`Draft::run`], but a command that would need more room on the disks changes nothing, and has no result.
    pub fn run_in_place(&mut self, command: &Command, sent_in: Option<Serial>) -> Option<CommandResult> {
        self.run_if(command, sent_in, |before, after| after.bytes() <= before.bytes())
    }

    /// The same after replicas have refused a version. Their reserve may have no room for the old value of a delete either.
    pub fn run_in_retreat(&mut self, command: &Command, sent_in: Option<Serial>) -> Option<CommandResult> {
        self.run_if(command, sent_in, |before, after| {
            let keeps_old_value = command.write().is_some() && after.outbox_bytes() > before.outbox_bytes();
            after.bytes() <= before.bytes() && !keeps_old_value
        })
    }

    fn run_if(
        &mut self,
        command: &Command,
        sent_in: Option<Serial>,
        fits: impl FnOnce(&Register, &Register) -> bool,
    ) -> Option<CommandResult> {
        let register = self.register.clone();
        let receipts = self.receipts.clone();
        let was_changed = self.is_changed;
        let result = self.run(command, sent_in);
        if fits(&register, &self.register) {
            return Some(result);
        }
        self.register = register;
        self.receipts = receipts;
        self.is_changed = was_changed;
        self.decoded = Decoded::default();
        None
    }

    /// Whether the results are true only if this version is decided.
    pub fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Whether further writes must wait for the next version.
    pub fn is_full(&self) -> bool {
        self.annex.bytes() >= ANNEX_BYTES
    }

    /// Drops the receipts that are over the limits, and returns what the version has no room for. Call it after the last command.
    pub fn split_off_annex(&mut self, footing: Footing) -> Annex {
        let count = match footing {
            Footing::Settled => CAS_RECEIPTS,
            Footing::TakenOver => CAS_RECEIPTS_IN_DOUBT,
            Footing::Undecided => CAS_RECEIPTS_UNDECIDED,
        };
        let dropped = self.receipts.trim_at(self.now.wall.earliest, count, CAS_RECEIPT_VERSIONS);
        let mut annex = std::mem::take(&mut self.annex);
        if footing != Footing::Undecided {
            annex.outcomes = dropped;
        }
        annex
    }

    /// The version, as the replicas that accept it will store it.
    pub fn finish(mut self, ballot: CasBallot) -> CasVersion {
        self.stamp_if_absent();
        CasVersion { ballot, is_vote: true, register: self.register, receipts: self.receipts }
    }

    fn expire(&mut self) {
        if self.register.has_expired(self.now.wall.earliest) {
            self.end_life();
        }
    }

    fn end_life(&mut self) {
        self.replace(Image { stamp: self.next_stamp(), ..Image::ABSENT }, Origin::Expiry);
    }

    /// A stored tombstone needs a stamp, because its grace begins there.
    fn stamp_if_absent(&mut self) {
        if self.register == Register::ABSENT {
            self.set(Payload::Tombstone, None);
        }
    }

    fn write_once(
        &mut self,
        write: &CasWrite,
        holder: Option<Holder>,
        sent_in: Option<Serial>,
    ) -> Result<Outcome, Obstacle> {
        let fingerprint = write.fingerprint();
        if let Some(earlier) = self.receipts.find(write.attempt, fingerprint, sent_in)? {
            return Ok(earlier);
        }
        if let Some(other) = self.register.holder().filter(|other| Some(*other) != holder) {
            return Err(Obstacle::Held(other));
        }
        let is_allowed = write.condition.as_ref().is_none_or(|condition| condition.holds(&self.register));
        if is_allowed
            && write.mutation.may_store()
            && let Some(outbox) = self.register.outbox.as_ref().filter(|outbox| outbox.is_full())
        {
            return Err(Obstacle::OutboxFull(outbox.log));
        }
        let outcome = match holder {
            _ if !is_allowed => Outcome::Unchanged,
            Some(holder) => self.hold(write, holder),
            None => self.write(write),
        };
        self.is_changed |= self.receipts.add(write.attempt, fingerprint, outcome);
        Ok(outcome)
    }

    /// Keeps a hold from taking the key after its runner has gone on, because nobody would release it for seconds.
    fn hold_once(
        &mut self,
        write: &CasWrite,
        holder: Holder,
        waits: bool,
        sent_in: Option<Serial>,
    ) -> Result<Outcome, Obstacle> {
        // It has waited for the key, and its runner has given up meanwhile.
        if self.released.iter().any(|released| released.is(&holder)) {
            return Err(Obstacle::Forgotten);
        }
        let outcome = self.write_once(write, Some(holder), sent_in);
        let is_last_sending = !waits && !write.attempt.is_first;
        if is_last_sending && holder.run_by.is_some() && outcome.is_err_and(Obstacle::passes) {
            // If the first sending still arrives, it finds its id taken.
            let other = write.fingerprint().map(|byte| !byte);
            self.is_changed |= self.receipts.add(write.attempt, other, Outcome::Unchanged);
        }
        outcome
    }

    /// Runs a write, and moves its effect into a hold. The key is held exactly if [`Outcome::has_effect`].
    fn hold(&mut self, write: &CasWrite, holder: Holder) -> Outcome {
        self.stamp_if_absent();
        let before = self.register.clone();
        let outcome = match &write.mutation {
            Mutation::Item(item_write) => self.judge_item(item_write),
            _ => self.write(write),
        };
        if outcome.has_effect() {
            let Register { stamp, payload, kind, expires_at, .. } =
                std::mem::replace(&mut self.register, before);
            let change =
                (stamp != self.register.stamp).then_some(PendingChange { stamp, payload, kind, expires_at });
            self.register.hold = Some(Arc::new(Hold { holder, change }));
            self.decoded = Decoded::default();
        }
        outcome
    }

    fn release(&mut self, Release { holder, fate }: Release) -> Outcome {
        // The hold may be on a minority that this round has not heard. Without a newer version, a repair would spread it.
        self.is_changed = true;
        self.released.push(holder);
        let hold = self.register.hold.take_if(|hold| hold.holder.is(&holder));
        if fate != Fate::Dropped
            && let Some(change) = hold.and_then(|hold| hold.change.clone())
        {
            let PendingChange { stamp, payload, kind, expires_at } = change;
            let stamp = if let Fate::AppliedAt(commit) = fate { commit.max(stamp) } else { stamp };
            self.replace(Image { stamp, payload, kind, expires_at }, Origin::Transaction);
        }
        self.expire();
        Outcome::Applied { stamp: self.register.stamp, sum: 0 }
    }

    fn write(&mut self, write: &CasWrite) -> Outcome {
        let old = self.register.value();
        let anew = write.ttl_ms.map(|ttl| WallMs(self.now.wall.latest.0.saturating_add(ttl)));
        let kept = if old.is_some() { self.register.expires_at } else { anew };
        let stamp = match (&write.mutation, old) {
            (Mutation::Put(value), _) => self.set(Payload::Value(value.clone()), anew),
            (Mutation::PutTyped(kind, value), _) => {
                self.set_typed(*kind, Payload::Value(value.clone()), anew)
            }
            (Mutation::Touch, Some(value)) => {
                self.set_typed(self.register.kind, Payload::Value(value.clone()), anew)
            }
            (Mutation::GetAndTouch, Some(value)) => {
                // Two coordinators can give this write the same stamp on different values. Their annexes must not be mixed up.
                let sum = i64::from_be_bytes(hash::of(value));
                let stamp = self.set_typed(self.register.kind, Payload::Value(value.clone()), anew);
                return Outcome::Applied { stamp, sum };
            }
            (Mutation::Update(value), _) => self.set(Payload::Value(value.clone()), kept),
            (Mutation::PutUntil(kind, value, at), _) => {
                self.set_typed(*kind, Payload::Value(value.clone()), Some(*at))
            }
            (Mutation::Check | Mutation::Get, _) => Stamp::default(),
            (Mutation::Delete, _) => self.set(Payload::Tombstone, None),
            (Mutation::Add(addition), _) => return self.add(*addition, kept),
            (Mutation::Redis(program), _) => return self.run_program(program, write.attempt, anew),
            (Mutation::Item(item_write), _) => return self.write_item(item_write, write.attempt),
            (Mutation::Touch | Mutation::GetAndTouch, None) => return Outcome::Unchanged,
        };
        Outcome::Applied { stamp, sum: 0 }
    }

    fn run_program(&mut self, program: &Program, attempt: Attempt, expiry: Option<WallMs>) -> Outcome {
        let seed = self.now.stamp.0.rotate_left(32) ^ attempt.id.0 as u64;
        let mut decoded = std::mem::take(&mut self.decoded);
        let ran = program.run_next(&self.register, &mut decoded, self.now.wall, seed, self.interpreter);
        let outcome = self.note_reply(ran.reply, ran.change.is_some(), attempt);
        match ran.change {
            Some(Some(new)) => {
                _ = self.set_typed(new.kind, Payload::Value(new.bytes), new.expires_at.or(expiry))
            }
            Some(None) => _ = self.set(Payload::Tombstone, None),
            None => {}
        }
        self.decoded = decoded;
        outcome
    }

    fn write_item(&mut self, write: &ItemWrite, attempt: Attempt) -> Outcome {
        let (reply, effect) = write.run(self.register.value());
        let outcome = self.note_reply(ProgramReply::Encoded(reply.encode()), effect != Effect::Keep, attempt);
        if write.change == Change::Expire && effect == Effect::Delete {
            self.end_life();
        } else {
            self.store_item(effect);
        }
        outcome
    }

    /// Unlike a single write, the write of a transaction has an effect whenever its condition holds, because it takes a hold.
    fn judge_item(&mut self, write: &ItemWrite) -> Outcome {
        let (reply, effect) = write.run(self.register.value());
        self.store_item(effect);
        let encoded = self.reply.insert(ProgramReply::Encoded(reply.encode()));
        match reply {
            ItemReply::Applied { .. } => Outcome::Replied(ReplyNote::of_program(encoded)),
            ItemReply::ConditionFailed(_) | ItemReply::Refused(_) => Outcome::Unchanged,
        }
    }

    fn store_item(&mut self, effect: Effect) {
        match effect {
            Effect::Keep => {}
            Effect::Store(json) => _ = self.set(Payload::Value(json), None),
            Effect::Delete => _ = self.set(Payload::Tombstone, None),
        }
    }

    fn note_reply(&mut self, reply: ProgramReply, changes_key: bool, attempt: Attempt) -> Outcome {
        // A retry leaves a receipt even if it changes nothing. A later attempt that finds this receipt needs the reply.
        let is_noted = changes_key || attempt.droppable().is_none();
        let outcome =
            if is_noted { Outcome::Replied(ReplyNote::of_program(&reply)) } else { Outcome::Unchanged };
        self.reply = Some(reply);
        outcome
    }

    fn add(&mut self, Addition { amount, min, max }: Addition, expires_at: Option<WallMs>) -> Outcome {
        let Some(number) = number_in(self.register.value()) else { return Outcome::NotANumber };
        let Some(sum) = number.checked_add(amount) else { return Outcome::Overflow };
        if min.is_some_and(|min| sum < min) || max.is_some_and(|max| sum > max) {
            return Outcome::Unchanged;
        }
        Outcome::Applied { stamp: self.set(Payload::Value(sum.to_string().into()), expires_at), sum }
    }

    fn set(&mut self, payload: Payload, expires_at: Option<WallMs>) -> Stamp {
        self.set_typed(ValueKind::Bytes, payload, expires_at)
    }

    fn set_typed(&mut self, kind: ValueKind, payload: Payload, expires_at: Option<WallMs>) -> Stamp {
        let stamp = self.next_stamp();
        self.replace(Image { stamp, payload, kind, expires_at }, Origin::Client);
        stamp
    }

    fn next_stamp(&self) -> Stamp {
        self.register.stamp.next().max(self.now.stamp)
    }

    fn replace(&mut self, new: Image, origin: Origin) {
        self.register.replace(new, self.log, self.date, origin);
        self.decoded = Decoded::default();
        self.is_changed = true;
    }
}
