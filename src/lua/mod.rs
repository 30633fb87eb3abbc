//! Runs the Lua scripts of Redis's `EVAL`.
//!
//! Scripts come from clients and run inside the node, so they are treated as hostile:
//!
//! 1. Each run has a new interpreter. Nothing passes from one script to the next, so a script may change any table that it
//!    can reach (CVE-2025-46818).
//! 2. Work, time and memory are limited (`meter.rs`). A script can't catch an exceeded limit.
//! 3. Lua checks limits only between instructions, never inside a function of its C library. `prelude.lua` removes or
//!    replaces each such function that could run for long.
//! 4. Lua 5.1.5 has three known memory faults, and a script can reach none. The parser may use a name that the collector has
//!    freed (CVE-2025-49844), so the collector is stopped while it runs. The lexer's count of `=` overflows in gigabytes of
//!    source (CVE-2025-46819), so the source is limited. The range of `unpack` overflows (CVE-2025-46817), so it is checked.
//! 5. Lua does not verify bytecode, so only text is compiled, and a script can't compile anything itself.
//!
//! The time limit depends on the machine. A script must therefore run once, and only its effect may go to other nodes.
//!
//! Caveats: `unpack` returns up to 7 900 values, and a function of `bit`, `cjson`, `cmsgpack` or `struct` takes and returns up to 7 000. As in
//! Redis, `cmsgpack.pack` writes tables below 16 levels as nil. The text of an error in a library function may lack its line number.

mod arguments;
mod bit;
mod call;
mod errors;
mod json;
mod library;
mod meter;
mod msgpack;
mod pattern;
mod pin;
mod redis;
mod structs;
#[cfg(test)]
mod tests;
pub mod threads;
mod values;

use std::cell::{Cell, OnceCell, RefCell};
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Error, Function, Lua, LuaOptions, StdLib, Value};
use rand::RngExt as _;

use self::call::Call;
use self::errors::SCRIPT_NAME;
use self::meter::Stop;
pub use self::meter::is_stop_at_second_key;
pub use self::pin::pin;
pub use self::redis::sha1_hex;
use crate::clock::thread_time;
use crate::redis::reply::{Protocol, Reply};
use crate::redis::slot::Slot;
use crate::redis::slots::Slots;
use crate::types::time::WallRange;
use crate::version::cas::program::{Interpreter, Script, Source};

/// No limit can interrupt the compiler, and its time grows with the square of the length of a chain of `or`.
const MAX_SOURCE_BYTES: usize = 64 << 10;

/// The interpreter that nodes pass to Redis programs. Pure code can't call it directly, because it reads a clock.
pub const INTERPRETER: Interpreter = Interpreter(run);

/// Runs a script. Its own errors are replies, and what it wrote before them stays, as in Redis.
///
/// # Errors
/// The script exceeded a limit or named a key that has no slot. The caller must throw the slots away.
fn run(script: &Script, slots: &mut Slots, spent: &mut Duration) -> Result<Reply, Reply> {
    run_on(script, script.keys.first(), &OnceCell::new(), slots, spent)
}

/// Runs a script up to its first command on a key, and returns that key if the script has declared it. The run changes nothing,
/// and adds its processor time to `spent`.
pub fn first_key(script: &Script, now: WallRange, spent: &mut Duration) -> Option<Bytes> {
    let first_named = OnceCell::new();
    let mut slot = Slot::new(None, now, 0, 0);
    let is_stopped = run_on(script, None, &first_named, &mut Slots::One(&mut slot), spent).is_err();
    match first_named.into_inner() {
        Some(key) => script.keys.contains(&key).then_some(key),
        // It has met a limit, so it may still use a key.
        None if is_stopped => script.keys.first().cloned(),
        None => None,
    }
}

fn run_on(
    script: &Script,
    key: Option<&Bytes>,
    first_named: &OnceCell<Bytes>,
    slots: &mut Slots,
    spent: &mut Duration,
) -> Result<Reply, Reply> {
    let Script { source: Source::Text(source), keys, args, is_read_only } = script else {
        return Ok(Reply::error("NOSCRIPT No matching script. Please use EVAL."));
    };
    let left = meter::MAX_TIME.checked_sub(*spent).ok_or_else(|| Stop::Time.reply())?;
    let began = thread_time();
    let result =
        run_for(Call { source, key, first_named, keys, args, is_read_only: *is_read_only }, slots, left);
    *spent += thread_time().saturating_sub(began);
    result
}

/// Compiles a script without running it.
///
/// # Errors
/// The reply says why the script can't run.
pub fn check(source: &[u8]) -> Result<(), Reply> {
    compile(&interpreter()?, source).map(drop)
}

fn run_for(mut call: Call<'_>, slots: &mut Slots, time: Duration) -> Result<Reply, Reply> {
    let lua = interpreter()?;
    meter::start(&lua, time).map_err(|error| broken(&error))?;
    let script = match compile(&lua, call.source) {
        Ok((_, Some(Declared::Writes))) if call.is_read_only => {
            return Ok(Reply::error("ERR Can not execute a script with write flag using *_ro command."));
        }
        Ok((script, declared)) => {
            call.is_read_only |= declared == Some(Declared::NoWrites);
            script
        }
        Err(refusal) => return Ok(refusal),
    };
    let result = execute(&lua, script, call, slots);
    match (result, meter::stop_of(&lua)) {
        (_, Some(stop)) => Err(stop.reply()),
        // The front end would run the script again after this error, although its writes stay.
        (Ok(ref reply @ Reply::Error(ref text)), None)
            if is_stop_at_second_key(&reply.to_bytes(Protocol::Resp2)) =>
        {
            Ok(Reply::error([b"ERR ", &text[..]].concat()))
        }
        (Ok(reply), None) => Ok(reply),
        (Err(error), None) if meter::is_out_of_memory(&error) => Err(Stop::Memory.reply()),
        (Err(error), None) => Err(broken(&error)),
    }
}

fn interpreter() -> Result<Lua, Reply> {
    Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::new())
        .map_err(|error| broken(&error))
}

fn broken(error: &Error) -> Reply {
    Reply::error(format!("ERR The script failed, and has changed nothing: {:.200}", error.to_string()))
}

/// What a first line that begins with `#!lua` says about a script.
#[derive(PartialEq, Eq)]
enum Declared {
    Writes,
    NoWrites,
}

/// Compiles a script. The garbage collector is stopped first (rule 4), and the caller must restart it.
fn compile(lua: &Lua, source: &[u8]) -> Result<(Function, Option<Declared>), Reply> {
    let length = pin::original(source).len();
    if length > MAX_SOURCE_BYTES {
        return Err(Reply::error(format!(
            "ERR The script has {length} bytes, and the limit is {MAX_SOURCE_BYTES}"
        )));
    }
    let (declared, body) = if source.starts_with(b"#!") {
        let end = memchr::memchr(b'\n', source).ok_or(Reply::error("ERR Invalid script shebang"))?;
        (Some(read_first_line(&String::from_utf8_lossy(&source[..end]))?), &source[end..])
    } else {
        (None, source)
    };
    lua.gc_stop();
    match lua.load(body).set_name(SCRIPT_NAME).set_mode(ChunkMode::Text).into_function() {
        Ok(script) => Ok((script, declared)),
        Err(Error::SyntaxError { message, .. }) => {
            Err(Reply::error(format!("ERR Error compiling script (new function): {message}")))
        }
        Err(error) => Err(broken(&error)),
    }
}

fn read_first_line(line: &str) -> Result<Declared, Reply> {
    let refuse = |what: &str, word: &str| Err(Reply::error(format!("ERR {what}: {word}")));
    let mut words = line.split_ascii_whitespace();
    if let Some(engine) = words.next().filter(|engine| *engine != "#!lua") {
        return refuse("Unexpected engine in script shebang", engine);
    }
    let mut declared = Declared::Writes;
    for word in words {
        let Some(flags) = word.strip_prefix("flags=") else {
            return refuse("Unknown lua shebang option", word);
        };
        for flag in flags.split_terminator(',') {
            match flag {
                "no-writes" => declared = Declared::NoWrites,
                "allow-oom" | "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                _ => return refuse("Unexpected flag in script shebang", flag),
            }
        }
    }
    Ok(declared)
}

/// Loads the prelude from cached bytecode. Otherwise each run would spend most of its time on compiling it.
fn prelude(lua: &Lua) -> mlua::Result<Function> {
    static BYTECODE: OnceLock<Vec<u8>> = OnceLock::new();
    let bytecode = BYTECODE.get_or_init(|| {
        let chunk = lua.load(include_str!("prelude.lua")).set_name("=prelude");
        chunk.into_function().expect("the prelude is valid Lua").dump(false)
    });
    lua.load(&bytecode[..]).set_mode(ChunkMode::Binary).into_function()
}

fn execute(lua: &Lua, script: Function, call: Call<'_>, slots: &mut Slots) -> mlua::Result<Reply> {
    let seed = slots.any().random().random();
    let session = RefCell::new(redis::ScriptSession { call, slots, protocol: Protocol::Resp2 });
    let line = Cell::new(None);
    lua.scope(|scope| {
        let globals = lua.globals();
        globals.raw_set("redis", redis::library(lua, scope, &session)?)?;
        let note_line = scope.create_function(|lua, ()| {
            line.set((1..8).find_map(|level| errors::line_at(lua, level)));
            Ok(line.get())
        })?;
        let launch: Function = prelude(lua)?.call((library::for_prelude(lua, seed)?, note_line))?;
        for (name, items) in [("KEYS", call.keys), ("ARGV", call.args)] {
            let table = lua.create_table_with_capacity(items.len(), 0)?;
            items.iter().try_for_each(|item| table.raw_push(values::string(lua, item)?))?;
            globals.raw_set(name, table)?;
        }

        lua.gc_restart();
        lua.set_memory_limit(meter::MAX_MEMORY_BYTES)?;
        let (is_ok, value): (bool, Value) = launch.call(script)?;
        // The script has ended. The limit is lifted, because outside a protected call a failed allocation aborts the process.
        lua.set_memory_limit(0)?;
        if is_ok {
            return values::to_reply(lua, value, session.borrow().protocol, 0);
        }
        let mut text = values::error_text(lua, value)?;
        if let Some(line) = line.get() {
            let hash = sha1_hex(&pin::original(call.source));
            text.extend(format!(" script: {hash}, on {SCRIPT_NAME}:{line}.").bytes());
        }
        Ok(Reply::error(text))
    })
}
