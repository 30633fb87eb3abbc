//! The limits of one run of a script.
//!
//! 1. Instructions and the bytes that functions handle are charged to one budget of work.
//! 2. One instruction can copy or compare megabytes, so there is also a deadline.
//! 3. After the first `Stop`, each call of `spend` fails. So a script that catches the error gets no further.

use std::cell::Cell;
use std::time::Duration;

use mlua::{Error, HookTriggers, Lua, Result, VmState};

use crate::clock::{Clock, SystemClock, thread_time};
use crate::redis::reply::Reply;
use crate::types::limits::BATCH_BYTES;
use crate::types::time::Mono;

/// Other commands on the key wait for a script. Locks and rate limits need a few hundred instructions.
const MAX_INSTRUCTIONS: usize = 1_000_000;
/// This many bytes cost as much as one instruction. This also limits what a script can copy out of Lua's memory, to 32 MB.
pub const INSTRUCTION_BYTES: usize = 32;
/// Processor time, for all scripts of a transaction together. A debug build can reach it before the instruction limit.
pub const MAX_TIME: Duration = Duration::from_millis(250);
/// This has room for the largest value, split into short strings. Garbage counts until it is collected.
pub const MAX_MEMORY_BYTES: usize = 32 << 20;
/// Results and JSON are converted by recursion, and a table may contain itself. In a debug build a level takes several
/// KiB of the stack.
pub const MAX_DEPTH: usize = 64;
/// A script can overrun its deadline by this many instructions, each of which may take many milliseconds.
const INSTRUCTIONS_BETWEEN_CHECKS: u32 = 10;

/// Other nodes recognize [`Stop::OtherKey`] by this text, so it must stay the same in all releases.
const SECOND_KEY: &str = "a second key, but a script or its transaction can use only one";

/// Whether the encoded reply of a program on one key says that it has changed nothing, because a script needs a second key.
pub fn is_stop_at_second_key(reply: &[u8]) -> bool {
    reply.starts_with(b"-CROSSSLOT ") && memchr::memmem::find(reply, SECOND_KEY.as_bytes()).is_some()
}

/// Why a script was ended without an effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    Work,
    Time,
    Memory,
    Depth,
    /// The changed values are too large for one transaction.
    Size,
    /// The script runs on one key, and the command with this name has another key of `KEYS`.
    OtherKey(&'static str),
    /// The command with this name has a key that `KEYS` lacks.
    UndeclaredKey(&'static str),
    /// The command with this name has different keys, and works only on one.
    DifferentKeys(&'static str),
}

impl Stop {
    pub fn reply(self) -> Reply {
        let over = |limit: String| format!("ERR The script exceeded the limit of {limit}");
        let calls =
            |name: &str, what| format!("CROSSSLOT The script calls {} on {what}", name.to_uppercase());
        let problem = match self {
            Stop::Work => over(format!("{MAX_INSTRUCTIONS} instructions")),
            Stop::Time => over(format!("{} ms", MAX_TIME.as_millis())),
            Stop::Memory => over(format!("{} MiB of memory", MAX_MEMORY_BYTES >> 20)),
            Stop::Depth => over(format!("{MAX_DEPTH} nested tables in its result")),
            Stop::Size => over(format!("{BATCH_BYTES} bytes of new values")),
            Stop::OtherKey(name) => calls(name, SECOND_KEY),
            Stop::UndeclaredKey(name) => calls(name, "a key that is not in KEYS, where all its keys must be"),
            Stop::DifferentKeys(name) => calls(name, "different keys, which is not supported"),
        };
        Reply::error(format!("{problem}. It has changed nothing"))
    }
}

struct Meter {
    /// In bytes.
    work_left: Cell<usize>,
    stop: Cell<Option<Stop>>,
    clock: SystemClock,
    /// The thread's processor time at which the script is ended. Waiting for a busy or paused machine does not count.
    deadline: Duration,
    /// Before this time, the deadline can't have passed. This clock is cheaper to read.
    next_look: Cell<Mono>,
}

impl Meter {
    fn is_late(&self) -> bool {
        let now = self.clock.mono();
        now > self.next_look.get()
            && self.deadline.checked_sub(thread_time()).map(|left| self.next_look.set(now + left)).is_none()
    }
}

/// Starts to count instructions and time.
pub fn start(lua: &Lua, time: Duration) -> Result<()> {
    let clock = SystemClock::default();
    let deadline = thread_time() + time;
    let next_look = Cell::new(clock.mono() + time);
    let work_left = Cell::new(MAX_INSTRUCTIONS * INSTRUCTION_BYTES);
    lua.set_app_data(Meter { work_left, stop: Cell::new(None), clock, deadline, next_look });
    lua.set_global_hook(HookTriggers::new().every_nth_instruction(INSTRUCTIONS_BETWEEN_CHECKS), |lua, _| {
        spend(lua, (INSTRUCTIONS_BETWEEN_CHECKS as usize - 1) * INSTRUCTION_BYTES).map(|()| VmState::Continue)
    })
}

/// Charges one instruction and `bytes` to the budget. It fails if the budget or the time is used up.
pub fn spend(lua: &Lua, bytes: usize) -> Result<()> {
    let meter = meter(lua);
    match meter.work_left.get().checked_sub(bytes.saturating_add(INSTRUCTION_BYTES)) {
        None => Err(stop(lua, Stop::Work)),
        Some(_) if meter.is_late() => Err(stop(lua, Stop::Time)),
        Some(left) => {
            meter.work_left.set(left);
            Ok(())
        }
    }
}

/// Ends the script. The caller returns the error.
pub fn stop(lua: &Lua, stop: Stop) -> Error {
    let meter = meter(lua);
    meter.stop.set(meter.stop.get().or(Some(stop)));
    meter.work_left.set(0);
    Error::runtime("the script was stopped")
}

/// The first reason for which the script was ended.
pub fn stop_of(lua: &Lua) -> Option<Stop> {
    meter(lua).stop.get()
}

pub fn is_out_of_memory(error: &Error) -> bool {
    matches!(cause(error), Error::MemoryError(_) | Error::StackError)
}

/// The error that a function has returned, without the wrappers that `mlua` has added.
pub fn cause(error: &Error) -> &Error {
    if let Error::CallbackError { cause: inner, .. } = error { cause(inner) } else { error }
}

fn meter(lua: &Lua) -> mlua::AppDataRef<'_, Meter> {
    lua.app_data_ref().expect("`start` comes before all else")
}
