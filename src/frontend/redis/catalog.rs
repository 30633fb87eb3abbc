//! The names of all commands: those on one key (`src/redis/table.rs`), those that the front end carries out, and those
//! that are refused. `COMMAND` and the lists in docs/redis.md come from here.

use bytes::Bytes;

use crate::redis::args::wrong_arity;
use crate::redis::reply::Reply;
use crate::redis::table::{Access, COMMANDS, Keys};

/// A command as `COMMAND` describes it.
#[derive(Debug, Clone, Copy)]
pub struct Entry {
    pub name: &'static str,
    pub group: &'static str,
    /// The number of arguments, including the name. -N means at least N.
    arity: i32,
    /// The positions of the first and the last key, and the distance between two keys.
    keys: [i64; 3],
    /// `None` if the command touches no keys.
    access: Option<Access>,
}

const fn entry(name: &'static str, group: &'static str, arity: i32, access: Option<Access>) -> Entry {
    Entry { name, group, arity, keys: [0; 3], access }
}

const READ: Option<Access> = Some(Access::Read);
const BOTH: Option<Access> = Some(Access::ReadWrite);

/// The commands that the front end runs itself, because they don't work on a single value.
const OWN: [Entry; 30] = [
    entry("dbsize", "generic", 1, READ),
    entry("flushall", "generic", -1, BOTH),
    entry("flushdb", "generic", -1, BOTH),
    entry("keys", "generic", 2, READ),
    Entry { keys: [1, 2, 1], ..entry("rename", "generic", 3, BOTH) },
    Entry { keys: [1, 2, 1], ..entry("renamenx", "generic", 3, BOTH) },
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

/// The unsupported commands of Redis 7.2, as pairs of a reason and the names that it applies to.
const REFUSED: [(&str, &str); 9] = [
    (
        "it needs several keys at once, and Quoral orders the commands of each key alone",
        "copy lcs lmove lmpop move msetnx rpoplpush sdiff sdiffstore sinter sintercard sinterstore smove sort sort_ro sunion \
         sunionstore swapdb zdiff zdiffstore zinter zintercard zinterstore zmpop zrangestore zunion zunionstore",
    ),
    ("no command waits for another client", "blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin"),
    (
        "there is no pub/sub, but `quoral watch` follows the changes of a keyspace",
        "psubscribe publish pubsub punsubscribe spublish ssubscribe subscribe sunsubscribe unsubscribe",
    ),
    (
        "there are no streams, bitmaps, HyperLogLogs and geospatial indexes",
        "bitcount bitfield bitfield_ro bitop bitpos geoadd geodist geohash geopos georadius georadius_ro georadiusbymember \
         georadiusbymember_ro geosearch geosearchstore getbit pfadd pfcount pfdebug pfmerge pfselftest setbit xack xadd xautoclaim \
         xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid xtrim",
    ),
    ("there are no functions, but EVAL runs scripts", "fcall fcall_ro function"),
    (
        "it depends on how Redis stores values; use `quoral dump` and `quoral load`",
        "dump migrate psync restore sync",
    ),
    (
        "`quoral top`, `quoral status` and the metrics show what the nodes do",
        "latency memory monitor object slowlog",
    ),
    ("no program that Quoral is made for needs it", "lolwut randomkey reset"),
    (
        "the command line `quoral` and the configuration manage the cluster and its users",
        "acl asking bgrewriteaof bgsave debug failover lastsave module replconf replicaof role save shutdown slaveof",
    ),
];

/// All supported commands.
pub fn entries() -> impl Iterator<Item = Entry> {
    let on_keys = COMMANDS.iter().map(|spec| {
        let keys = match spec.keys {
            Keys::None => return entry(spec.name, spec.group, spec.arity, None),
            Keys::First => [1, 1, 1],
            Keys::All => [1, -1, 1],
            Keys::EverySecond => [1, -1, 2],
        };
        Entry { keys, ..entry(spec.name, spec.group, spec.arity, Some(spec.access(&[]))) }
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
    if let Some((reason, _)) = REFUSED.into_iter().find(|(_, names)| names.split(' ').any(is_named)) {
        return Err(unsupported(&args[..1], reason));
    }
    let mut shown = Vec::new();
    for arg in &args[1..] {
        let Some(room @ 1..) = 128_usize.checked_sub(shown.len()) else { break };
        shown.extend([b"'", &arg[..arg.len().min(room)], b"' "].concat());
    }
    let name = &args[0][..args[0].len().min(128)];
    Err(Reply::error([b"ERR unknown command '", name, b"', with args beginning with: ", &shown].concat()))
}

/// The error for a command of Redis that Quoral lacks. `words` are its name, and that of its subcommand.
pub fn unsupported(words: &[Bytes], reason: &str) -> Reply {
    let words =
        words.iter().map(|word| word[..word.len().min(64)].to_ascii_uppercase().escape_ascii().to_string());
    let name = words.collect::<Vec<_>>().join(" ");
    Reply::error(format!("ERR {name} is not supported: {reason} (see docs/redis.md of Quoral)"))
}

/// A bulk string.
pub fn text(text: impl Into<Bytes>) -> Reply {
    Reply::Bulk(text.into())
}

/// The reply to `COMMAND`. Cluster clients learn from it where the keys of a command are.
pub fn command(args: &[Bytes]) -> Reply {
    let describe = |Entry { name, group, arity, keys, access }| {
        let flag = access.map(|access| if access == Access::Read { "readonly" } else { "write" });
        let moves_keys = (group == "scripting" && access.is_some()).then_some("movablekeys");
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
        _ => unsupported(&args[..2], "only COMMAND, COMMAND COUNT, COMMAND INFO and COMMAND LIST are"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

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
    fn no_command_both_runs_and_is_refused() {
        let refused = REFUSED.into_iter().flat_map(|(_, names)| names.split(' '));
        let names: Vec<_> = entries().map(|entry| entry.name).chain(refused).collect();
        assert_eq!(names.len(), BTreeSet::from_iter(&names).len());
    }
}
