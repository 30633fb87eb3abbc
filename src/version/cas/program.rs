//! What one request of a Redis client does to its keys: a command, a script, or several of them.
//!
//! Nodes send these types to each other, so new variants go to the end, and need a new level.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::program_reply::ProgramReply;
use super::version::Register;
use crate::redis::reply::{Protocol, Reply, head};
use crate::redis::slot::{Decoded, Slot, Stored};
use crate::redis::slots::Slots;
use crate::redis::table::{self, Access};
use crate::types::limits::{BATCH_ANSWER_BYTES, BATCH_BYTES};
use crate::types::time::WallRange;
use crate::types::value_kind::ValueKind;
use crate::version::hlc::Stamp;

/// The memory overhead of an argument, in bytes. All limits count it, or a million empty arguments would count as nothing.
pub const ARGUMENT_BYTES: usize = 32;
/// A longer transaction counts as slow. One step can take milliseconds on a large collection.
const QUICK_STEPS: usize = 16;
/// Decoding a collection of this many bytes, or adding this many items to one, can take about a millisecond.
const QUICK_COLLECTION_BYTES: usize = 32 << 10;
const QUICK_ITEMS: usize = 1 << 10;
/// Each step may read the whole value. So the size of the value, summed over the steps of a request, has this limit.
const WORK_BYTES: u64 = 2 << 30;

/// The text of a script, or only its SHA-1 while the text was not found.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Source {
    Text(Bytes),
    Hash(Bytes),
}

/// One `EVAL`. In a program on one key, that key is the first of `keys`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Script {
    pub source: Source,
    pub keys: Vec<Bytes>,
    pub args: Vec<Bytes>,
    pub is_read_only: bool,
}

/// The part of a program that gives one reply.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Step {
    /// The name of a command in the table, and its arguments.
    Command(Vec<Bytes>),
    Script(Script),
}

/// How the client sent the steps of a program, which decides the form of the reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Framing {
    /// Pipelined commands. If one of several exceeds a limit, nothing is changed, and the reply is
    /// [`ProgramReply::MustSplit`].
    Pipeline,
    /// `MULTI` to `EXEC`, with the stamp that `WATCH` has seen.
    Transaction(Option<Stamp>),
}

/// Runs scripts. It is passed in because it reads a clock, which pure code must not do. It adds its processor time to the
/// `Duration`, because all scripts of a program share one limit. After an error, the slots must be discarded.
#[derive(Debug, Clone, Copy)]
pub struct Interpreter(pub fn(&Script, &mut Slots, &mut Duration) -> Result<Reply, Reply>);

impl Default for Interpreter {
    fn default() -> Interpreter {
        Interpreter(|_, _, _| Err(Reply::error("ERR scripts can't run here")))
    }
}

/// The models compare and hash the states of machines, and the interpreter is no part of such a state.
impl PartialEq for Interpreter {
    fn eq(&self, _: &Interpreter) -> bool {
        true
    }
}

impl Eq for Interpreter {}

impl Hash for Interpreter {
    fn hash<H: Hasher>(&self, _: &mut H) {}
}

/// Steps that run atomically. Only a program on one key is sent to other nodes.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Program {
    pub steps: Vec<Step>,
    pub framing: Framing,
    pub protocol: Protocol,
    /// The size limit of a value, in bytes, as configured on the node that the client is connected to.
    pub value_limit: usize,
}

/// How long a program may take, which decides on which threads it runs (`src/lua/threads.rs`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Effort {
    /// It may run on a thread that serves other requests.
    #[default]
    Quick,
    /// It has a script or many steps.
    Slow,
    /// It decodes or builds a large collection.
    Bulky,
}

/// The result of a program.
#[derive(Debug)]
pub struct Ran {
    pub reply: ProgramReply,
    /// `None` if nothing has changed, and `Some(None)` if the key was deleted.
    pub change: Option<Option<Stored>>,
}

/// The result of a program on several keys.
#[derive(Debug)]
pub struct RanOnSeveral {
    /// It is encoded.
    pub reply: Bytes,
    /// The new value of each key that has changed. `None` if it was deleted.
    pub changes: BTreeMap<Bytes, Option<Stored>>,
}

/// The memory of some arguments, in bytes.
pub fn weight(args: &[Bytes]) -> usize {
    args.iter().map(|arg| arg.len() + ARGUMENT_BYTES).sum()
}

impl Step {
    /// The name of the step in the audit log and in `top`, and the rights that it needs.
    pub fn kind(&self) -> (&'static str, Access) {
        match self {
            Step::Command(args) => {
                spec_of(args).map_or(("unknown", Access::ReadWrite), |spec| (spec.name, spec.access(args)))
            }
            Step::Script(Script { is_read_only: true, .. }) => ("eval", Access::Read),
            Step::Script(_) => ("eval", Access::ReadWrite),
        }
    }

    /// The keys that a command names, or that a script declares.
    fn keys(&self) -> impl Iterator<Item = &Bytes> {
        let (named, declared) = match self {
            Step::Command(args) => (spec_of(args).map(|spec| spec.keys(args)), &[][..]),
            Step::Script(script) => (None, &script.keys[..]),
        };
        named.into_iter().flatten().chain(declared)
    }

    fn is_bulky(&self, is_value_large: bool) -> bool {
        let decodes = |spec: &table::Spec| {
            matches!(spec.group, "hash" | "list" | "set" | "sorted-set") || spec.name.starts_with("sort")
        };
        match self {
            Step::Command(args) => {
                (is_value_large || args.len() > QUICK_ITEMS) && spec_of(args).is_some_and(decodes)
            }
            Step::Script(_) => is_value_large,
        }
    }

    fn run(&self, slots: &mut Slots, interpreter: Interpreter, spent: &mut Duration) -> Result<Reply, Reply> {
        match self {
            Step::Command(args) => {
                Ok(spec_of(args).ok_or(Reply::error("ERR unknown command"))?.run(slots, args))
            }
            Step::Script(script) => interpreter.0(script, slots, spent),
        }
    }
}

fn spec_of(args: &[Bytes]) -> Option<&'static table::Spec> {
    table::find(args.first()?)
}

impl Program {
    /// Its name in the audit log and in `top`.
    pub fn verb(&self) -> &'static str {
        match (self.framing, self.steps.first()) {
            (Framing::Pipeline, Some(first)) => first.kind().0,
            (Framing::Pipeline, None) | (Framing::Transaction(_), _) => "exec",
        }
    }

    /// The keys that its commands name and its scripts declare.
    pub fn keys(&self) -> BTreeSet<&Bytes> {
        self.steps.iter().flat_map(Step::keys).collect()
    }

    /// Whether it may change a key.
    pub fn writes(&self) -> bool {
        self.steps.iter().any(|step| step.kind().1 != Access::Read)
    }

    /// Whether it may do more than read and delete keys.
    pub fn may_store(&self) -> bool {
        let stores = |(name, access)| access != Access::Read && !matches!(name, "del" | "getdel" | "unlink");
        self.steps.iter().map(Step::kind).any(stores)
    }

    /// Whether its reply tells something about what is stored.
    pub fn reads(&self) -> bool {
        matches!(self.framing, Framing::Transaction(Some(_)))
            || self.steps.iter().any(|step| step.kind().1 != Access::Write)
    }

    /// Whether it is refused at once when the disk is full. A script is not, because it may only release a lock.
    pub fn grows(&self) -> bool {
        self.steps
            .iter()
            .any(|step| matches!(step, Step::Command(args) if spec_of(args).is_some_and(table::Spec::grows)))
    }

    /// Whether it needs the right `scripts`.
    pub fn has_script(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::Script(_)))
    }

    /// How long it may take on this value.
    pub fn effort(&self, register: &Register) -> Effort {
        self.effort_on_several(std::iter::once(register))
    }

    /// How long it may take on these values.
    pub fn effort_on_several<'a>(&self, registers: impl Iterator<Item = &'a Register>) -> Effort {
        let collections = registers.filter(|register| register.kind != ValueKind::Bytes);
        let collection_bytes: usize = collections.map(|register| register.payload.bytes()).sum();
        let is_value_large = collection_bytes > QUICK_COLLECTION_BYTES;
        if self.steps.iter().any(|step| step.is_bulky(is_value_large)) {
            Effort::Bulky
        } else if self.is_slow() {
            Effort::Slow
        } else {
            Effort::Quick
        }
    }

    /// Whether it may take long even on a small value.
    pub fn is_slow(&self) -> bool {
        self.has_script() || (self.framing != Framing::Pipeline && self.steps.len() > QUICK_STEPS)
    }

    /// The size of its arguments and scripts in bytes, as the limits on memory count it.
    pub fn bytes(&self) -> usize {
        let of_step = |step: &Step| match step {
            Step::Command(args) => weight(args),
            Step::Script(Script {
                source: Source::Text(source) | Source::Hash(source), keys, args, ..
            }) => source.len() + weight(keys) + weight(args),
        };
        self.steps.iter().map(of_step).sum()
    }

    /// `register` must not have expired. `seed` decides the choices of commands such as `SPOP`.
    pub fn run(&self, register: &Register, now: WallRange, seed: u64, interpreter: Interpreter) -> Ran {
        self.run_next(register, &mut Decoded::default(), now, seed, interpreter)
    }

    /// Runs one of several programs in a row. `decoded` is empty or belongs to `register`. Afterwards it belongs to the new value.
    pub fn run_next(
        &self,
        register: &Register,
        decoded: &mut Decoded,
        now: WallRange,
        seed: u64,
        interpreter: Interpreter,
    ) -> Ran {
        let unchanged =
            |reply: Reply| Ran { reply: ProgramReply::Encoded(reply.to_bytes(self.protocol)), change: None };
        if matches!(self.framing, Framing::Transaction(Some(watched)) if watched != register.stamp) {
            return unchanged(Reply::NullArray);
        }
        let mut slot = self.slot_of(register, now, seed).with_decoded(std::mem::take(decoded));
        match self.replies(&mut Slots::One(&mut slot), 1, interpreter) {
            Ok(reply) => {
                let (change, left) = slot.finish();
                *decoded = left;
                Ran { reply: ProgramReply::Encoded(reply.into()), change }
            }
            Err(_) if self.framing == Framing::Pipeline && self.steps.len() > 1 => {
                Ran { reply: ProgramReply::MustSplit, change: None }
            }
            Err(error) => unchanged(error),
        }
    }

    /// Runs on the values of all its keys, of which none must have expired. The caller must check what `WATCH` has seen.
    pub fn run_on_several(
        &self,
        registers: &BTreeMap<Bytes, Register>,
        now: WallRange,
        seed: u64,
        interpreter: Interpreter,
    ) -> RanOnSeveral {
        let mut slots = BTreeMap::new();
        for (position, (key, register)) in registers.iter().enumerate() {
            // A slot counts up from its seed, so the seeds lie far apart.
            let seed = seed.wrapping_add((position as u64) << 32);
            slots.insert(key.clone(), self.slot_of(register, now, seed));
        }
        let replies = self.replies(&mut Slots::several(&mut slots), registers.len(), interpreter);
        match replies {
            Ok(reply) => {
                let changes = slots.into_iter().filter_map(|(key, slot)| Some((key, slot.into_change()?)));
                RanOnSeveral { reply: reply.into(), changes: changes.collect() }
            }
            Err(error) => RanOnSeveral { reply: error.to_bytes(self.protocol), changes: BTreeMap::new() },
        }
    }

    fn slot_of(&self, register: &Register, now: WallRange, seed: u64) -> Slot {
        let Register { kind, expires_at, .. } = *register;
        let stored = register.value().map(|bytes| Stored { kind, bytes: bytes.clone(), expires_at });
        Slot::new(stored, now, seed, self.value_limit)
    }

    fn replies(
        &self,
        slots: &mut Slots,
        key_count: usize,
        interpreter: Interpreter,
    ) -> Result<Vec<u8>, Reply> {
        // A list of empty strings takes six times as many bytes in a reply as in its record.
        let limit = self.value_limit.saturating_mul(8 * key_count).clamp(1 << 20, BATCH_ANSWER_BYTES);
        let mut out = Vec::new();
        if self.framing != Framing::Pipeline {
            head(&mut out, '*', self.steps.len());
        }
        let mut work = 0;
        let mut spent = Duration::ZERO;
        for step in &self.steps {
            work += slots.bytes_of(step.keys()) as u64;
            if work > WORK_BYTES {
                let problem = "has too many commands for a value of this size";
                return Err(Reply::error(format!("ERR the transaction {problem}; nothing was changed")));
            }
            step.run(slots, interpreter, &mut spent)?.encode(self.protocol, &mut out, limit).map_err(
                |_| {
                    Reply::error(format!(
                        "ERR the reply is over the limit of {limit} bytes; nothing was changed"
                    ))
                },
            )?;
            if slots.is_too_large() {
                let problem = format!("the new values together are over the limit of {BATCH_BYTES} bytes");
                return Err(Reply::error(format!("ERR {problem}; nothing was changed")));
            }
        }
        Ok(out)
    }
}
