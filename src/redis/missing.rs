//! The commands of Redis 7.2 that Quoral lacks, and the errors that say why. The front end and scripts give the same errors.
//!
//! An error gives advice only if following it can help.

use bytes::Bytes;

use super::args::is;
use super::reply::Reply;

/// Pairs of a reason and the names that it applies to.
pub const REFUSED: [(&str, &str); 9] = [
    ("each database is a keyspace of its own, and no command changes two", "move swapdb"),
    ("no command waits for another client", "blmove blmpop blpop brpop brpoplpush bzmpop bzpopmax bzpopmin"),
    (
        "there is no pub/sub",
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
        "it depends on how Redis stores values, so copy them with plain commands",
        "dump migrate psync restore sync",
    ),
    ("it shows the inner workings of Redis, and Quoral has others", "latency memory monitor object slowlog"),
    ("no program that Quoral is made for needs it", "lolwut randomkey reset"),
    (
        "the command line `quoral` and the configuration manage the cluster and its users",
        "acl asking bgrewriteaof bgsave debug failover lastsave module replconf replicaof role save shutdown slaveof",
    ),
];

/// The commands that only the front end runs.
pub const NOT_IN_SCRIPTS: &str = "auth client cluster command config dbsize discard eval eval_ro evalsha evalsha_ro exec flushall \
    flushdb hello info keys multi quit readonly readwrite scan script select wait waitaof watch";

/// The error for a command of Redis that Quoral lacks. `words` are its name, and that of its subcommand.
pub fn unsupported(words: &[Bytes], reason: &str) -> Reply {
    let words =
        words.iter().map(|word| word[..word.len().min(64)].to_ascii_uppercase().escape_ascii().to_string());
    let name = words.collect::<Vec<_>>().join(" ");
    Reply::error(format!("ERR {name} is not supported: {reason} (see docs/redis.md of Quoral)"))
}

fn lists(names: &str, name: &[u8]) -> bool {
    names.split(' ').any(|listed| is(name, listed))
}

/// The error for the command with this name, if it is in [`REFUSED`].
pub fn refusal(name: &Bytes) -> Option<Reply> {
    let (reason, _) = REFUSED.into_iter().find(|(_, names)| lists(names, name))?;
    Some(unsupported(std::slice::from_ref(name), reason))
}

/// The error for a script that calls a command which is not in the table. If Redis lacks it too, the error is that of Redis.
pub fn refusal_in_script(name: &Bytes) -> Reply {
    let words = std::slice::from_ref(name);
    if let Some(refusal) = refusal(name) {
        refusal
    } else if lists(NOT_IN_SCRIPTS, name) {
        unsupported(words, "in a script, only commands on its keys are")
    } else if name.contains(&b'.') {
        unsupported(words, "there are no modules")
    } else {
        Reply::error("ERR Unknown Redis command called from script")
    }
}
