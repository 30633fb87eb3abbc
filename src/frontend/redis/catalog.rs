//! The names of all commands: those on keys (`src/redis/table.rs`), those that the front end carries out, and those
//! that are refused (`src/redis/missing.rs`). `COMMAND` and the lists in docs/redis.md come from here.

use bytes::Bytes;

use crate::redis::args::wrong_arity;
use crate::redis::missing::refusal;
pub use crate::redis::missing::unsupported;
use crate::redis::reply::Reply;
use crate::redis::table::{self, Access, COMMANDS, Keys};

/// A command as `COMMAND` describes it.
#[derive(Debug, Clone, Copy)]
pub struct Entry {
    pub name: &'static str,
    pub group: &'static str,
    /// The number of arguments, including the name. -N means at least N.
    arity: i32,
    /// The positions of the first and the last key, and the distance between two keys.
    keys: [i64; 3],
    /// Whether the arguments decide where its keys are.
    moves_keys: bool,
    /// `None` if the command touches no keys.
    access: Option<Access>,
}

const fn entry(name: &'static str, group: &'static str, arity: i32, access: Option<Access>) -> Entry {
    Entry { name, group, arity, keys: [0; 3], moves_keys: false, access }
}

const READ: Option<Access> = Some(Access::Read);
const BOTH: Option<Access> = Some(Access::ReadWrite);

/// The commands that the front end runs itself, because they don't work on a single value.
const OWN: [Entry; 28] = [
    entry("dbsize", "generic", 1, READ),
    entry("flushall", "generic", -1, BOTH),
    entry("flushdb", "generic", -1, BOTH),
    entry("keys", "generic", 2, READ),
    entry("scan", "generic", -2, READ),
    entry("discard", "transactions", 1, None),
    entry("exec", "transactions", 1, None),
    entry("multi", "transactions", 1, None),
    Entry { keys: [1, -1, 1], ..entry("watch", "transactions", -2, READ) },
    entry("eval", "scripting", -3, BOTH),
    entry("eval_ro", "scripting", -3, READ),
    entry("evalsha", "scripting", -3, BOTH),
    entry("evalsha_ro", "scripting", -3, READ),
    entry("script", "scripting", -2, None),
    entry("auth", "connection", -2, None),
    entry("client", "connection", -2, None),
    entry("hello", "connection", -1, None),
    entry("quit", "connection", -1, None),
    entry("select", "connection", 2, None),
    entry("cluster", "server", -2, None),
    entry("command", "server", -1, None),
    entry("config", "server", -2, None),
    entry("info", "server", -1, None),
    entry("readonly", "server", 1, None),
    entry("readwrite", "server", 1, None),
    entry("time", "server", 1, None),
    entry("wait", "server", 3, None),
    entry("waitaof", "server", 4, None),
];

/// All supported commands.
pub fn entries() -> impl Iterator<Item = Entry> {
    let on_keys = COMMANDS.iter().map(|spec| {
        let keys = match spec.keys {
            Keys::None => return entry(spec.name, spec.group, spec.arity, None),
            Keys::Counted => [0; 3],
            Keys::First | Keys::FirstAndCounted | Keys::FirstAndStore => [1, 1, 1],
            Keys::FirstTwo => [1, 2, 1],
            Keys::All => [1, -1, 1],
            Keys::EverySecond => [1, -1, 2],
        };
        let moves_keys = matches!(spec.keys, Keys::Counted | Keys::FirstAndCounted | Keys::FirstAndStore);
        Entry { keys, moves_keys, ..entry(spec.name, spec.group, spec.arity, Some(spec.access(&[]))) }
    });
    on_keys.chain(OWN)
}

/// Looks a command up in `OWN`, and returns its name in lower case. If it is unknown or has a wrong number of arguments, the
/// error is the reply for the client.
pub fn own_name(args: &[Bytes]) -> Result<&'static str, Reply> {
    let is_named = |name: &str| name.as_bytes().eq_ignore_ascii_case(&args[0]);
    if let Some(Entry { name, arity, .. }) = OWN.into_iter().find(|entry| is_named(entry.name)) {
        let least = arity.unsigned_abs() as usize;
        let fits = args.len() == least || (arity < 0 && args.len() > least);
        return if fits { Ok(name) } else { Err(wrong_arity(name.as_bytes())) };
    }
    if let Some(refusal) = refusal(&args[0]) {
        return Err(refusal);
    }
    let mut shown = Vec::new();
    for arg in &args[1..] {
        let Some(room @ 1..) = 128_usize.checked_sub(shown.len()) else { break };
        shown.extend([b"'", &arg[..arg.len().min(room)], b"' "].concat());
    }
    let name = &args[0][..args[0].len().min(128)];
    Err(Reply::error([b"ERR unknown command '", name, b"', with args beginning with: ", &shown].concat()))
}

/// Whether the command with this result of [`own_name`] reads or changes keys.
pub fn uses_keys(name: &str) -> bool {
    OWN.iter().any(|entry| entry.name == name && entry.access.is_some())
}

/// A bulk string.
pub fn text(text: impl Into<Bytes>) -> Reply {
    Reply::Bulk(text.into())
}

/// The reply to `COMMAND`. Cluster clients learn from it where the keys of a command are.
pub fn command(args: &[Bytes]) -> Reply {
    let describe = |Entry { name, group, arity, keys, moves_keys, access }| {
        let flag = access.map(|access| if access == Access::Read { "readonly" } else { "write" });
        let moves_keys = (moves_keys || (group == "scripting" && access.is_some())).then_some("movablekeys");
        let flags = flag.into_iter().chain(moves_keys).map(|flag| Reply::Status(flag.into())).collect();
        let head = [text(name), Reply::Integer(arity.into()), Reply::Set(flags)];
        // Categories, tips, key specifications and subcommands are empty.
        let tail = std::iter::repeat_n(Reply::Set(Vec::new()), 4);
        Reply::Array(head.into_iter().chain(keys.map(Reply::Integer)).chain(tail).collect())
    };
    let named = |name: &Bytes| entries().find(|entry| entry.name.as_bytes().eq_ignore_ascii_case(name));
    match (args.get(1).map(|word| word.to_ascii_lowercase()).as_deref(), args.len()) {
        (None, _) | (Some(b"info"), 2) => Reply::Array(entries().map(describe).collect()),
        (Some(b"info"), ..1_000) => {
            Reply::Array(args[2..].iter().map(|name| named(name).map_or(Reply::Null, describe)).collect())
        }
        (Some(b"count"), 2) => Reply::Integer(entries().count() as i64),
        (Some(b"list"), 2) => Reply::Array(entries().map(|entry| text(entry.name)).collect()),
        (Some(b"getkeys"), 3..) => keys_of(&args[2..]),
        _ => unsupported(&args[..2], "only COMMAND, and COMMAND COUNT, GETKEYS, INFO and LIST are"),
    }
}

/// Cluster clients ask for the keys of a command that has the flag `movablekeys`. They know those of `EVAL` themselves.
fn keys_of(args: &[Bytes]) -> Reply {
    let Some(spec) = table::find(&args[0]) else { return Reply::error("ERR Invalid command specified") };
    let keys: Vec<_> = spec.keys(args).cloned().map(text).collect();
    if keys.is_empty() { Reply::error("ERR The command has no key arguments") } else { Reply::Array(keys) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::redis::missing::{NOT_IN_SCRIPTS, REFUSED};

    #[test]
    fn the_manual_lists_each_command_in_its_group() {
        let page = include_str!("../../../docs/redis.md");
        for group in entries().map(|entry| entry.group).collect::<BTreeSet<_>>() {
            let names: BTreeSet<_> =
                entries().filter(|entry| entry.group == group).map(|entry| entry.name).collect();
            let row = format!("| {group} | `{}` |", Vec::from_iter(names).join(" ").to_uppercase());
            assert!(page.contains(&row), "docs/redis.md needs the row\n{row}");
        }
    }

    #[test]
    fn scripts_know_the_commands_of_the_front_end() {
        let own = OWN.iter().map(|entry| entry.name).filter(|name| *name != "time");
        assert_eq!(BTreeSet::from_iter(own), NOT_IN_SCRIPTS.split(' ').collect());
    }

    #[test]
    fn no_command_both_runs_and_is_refused() {
        let refused = REFUSED.into_iter().flat_map(|(_, names)| names.split(' '));
        let names: Vec<_> = entries().map(|entry| entry.name).chain(refused).collect();
        assert_eq!(names.len(), BTreeSet::from_iter(&names).len());
    }
}
