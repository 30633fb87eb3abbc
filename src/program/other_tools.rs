//! Leads from the words of other databases' tools to Quoral's commands: those of redis-cli, etcdctl, nodetool, cqlsh and the AWS
//! command line.
//!
//! Such a word gets a tip in its error, and is no alias, because its arguments and its guarantees differ from those of our command.

use std::ffi::OsString;

use clap::Command;
use clap::error::{ContextKind, ContextValue, Error, ErrorKind};

/// The words of other tools, separated by spaces, and the tip for them.
const VERBS: [(&str, &str); 28] = [
    (
        "set mset setex psetex insert update upsert write",
        "`quoral put KEY VALUE` stores a value, and --ttl lets it expire",
    ),
    (
        "setnx",
        "`quoral put KEY VALUE --if-absent` stores a value only if the key has none, in a `cas` keyspace",
    ),
    (
        "mget exists read cat get-item batch-get-item",
        "`quoral get KEY` prints a value, and exits with 3 if there is none",
    ),
    ("ttl pttl type", "`quoral get KEY -o json` shows a value with its expiry time"),
    ("delete rm remove unlink", "`quoral del KEY` deletes a key"),
    ("incr incrby decr decrby", "`quoral add KEY N` adds to a number, in a `cas` keyspace"),
    ("expire pexpire expireat", "`quoral touch KEY --ttl TIME` sets when a key expires, in a `cas` keyspace"),
    (
        "lease elect",
        "`quoral lock KEY -- COMMAND` holds a lock while a command runs, and `quoral put KEY VALUE --ttl TIME` lets a key expire",
    ),
    ("txn multi exec begin batch", "`quoral transact` applies several actions together, in a `cas` keyspace"),
    (
        "keys select dbsize count",
        "`quoral scan` lists keys and values, and --count counts them. `quoral query` searches an index, and --keyspace chooses the keyspace",
    ),
    (
        "ls list list-tables tables keyspaces show describe desc describe-table tablestats cfstats",
        "`quoral keyspace list` lists keyspaces and tables, `quoral scan` their keys, and `quoral status` the nodes",
    ),
    ("use", "--keyspace NAME chooses the keyspace of a command, or of all commands of `quoral shell`"),
    (
        "create alter",
        "`quoral keyspace create NAME` makes a keyspace, `quoral keyspace update NAME` changes it, and `quoral index create` makes an index",
    ),
    ("drop delete-table", "`quoral keyspace drop NAME` deletes a keyspace or a table with all its keys"),
    (
        "truncate flushdb flushall",
        "no single command empties a keyspace or a table: see \"To empty\" in docs/reference.md",
    ),
    (
        "dynamodb create-table update-table put-item update-item delete-item batch-write-item execute-statement",
        "use `aws dynamodb --endpoint-url URL` for tables and items. `quoral dev --dynamodb` opens that port, and prints its URL",
    ),
    (
        "hset hget hgetall hdel lpush rpush lpop rpop lrange sadd smembers zadd zrange eval",
        "use redis-cli for the collections and scripts of Redis. `quoral dev --redis` opens that port",
    ),
    ("subscribe psubscribe", "`quoral watch` prints the changes of a keyspace that has a feed"),
    (
        "member members nodes ring info status describecluster gossipinfo alarm",
        "`quoral status` shows the nodes, and `quoral help cluster` how to add and remove them",
    ),
    ("endpoint ping", "`quoral health` checks a node, and `quoral status` shows all nodes"),
    (
        "decommission removenode assassinate",
        "`quoral cluster leave NODE` takes out a node that runs, and `quoral cluster remove NODE` one that is gone for good",
    ),
    ("getendpoints keyslot", "`quoral explain KEY` shows which nodes store a key"),
    (
        "snapshot save bgsave restore create-backup list-backups",
        "`quoral backup create FOLDER` makes a backup, and `quoral backup restore FOLDER` restores it",
    ),
    (
        "import export copy import-table",
        "`quoral load FILE` imports a file, and `quoral dump` exports a keyspace",
    ),
    (
        "compact compaction defrag cleanup compactionstats netstats",
        "nodes compact and clean up by themselves. `quoral workers` shows these jobs, and `quoral transfers` the data that moves",
    ),
    ("monitor slowlog toppartitions", "`quoral top` shows the busiest keys and the slowest requests"),
    (
        "auth login acl role grant revoke",
        "--token-file logs in, and `quoral help user` shows how to manage users and their rights",
    ),
    (
        "start run server",
        "`quoral dev` starts a cluster on this machine, and `quoral serve --config FILE` one node",
    ),
];

/// The same for options.
const OPTIONS: [(&str, &str); 15] = [
    ("--endpoint-url --host --port -p -u", "--endpoints HOST:PORT names a node's port for clients"),
    ("--table-name --table -k -n", "--keyspace NAME chooses a keyspace or a table"),
    (
        "--prefix",
        "`quoral scan KEY --prefix TEXT` lists the rows of one key by their sort keys, and `quoral scan` lists all keys",
    ),
    ("--json --format --write-out", "-o json prints JSON"),
    ("--cacert --ca-bundle", "--ca-file FILE names the authority to trust"),
    ("--user --password --pass -a", "--token-file FILE logs in"),
    (
        "--n --replicas --replication --replication-factor --rf",
        "`quoral keyspace create NAME --n N` sets the number of replicas, and `quoral cluster replicas NAME N` changes it",
    ),
    (
        "--consistency --consistency-level --cl --consistent-read --quorum",
        "--r chooses how many replicas a read asks, and --w how many a write waits for",
    ),
    (
        "--ex --px --expire --expires --expiry --lease",
        "--ttl TIME lets a value expire, as in `quoral put KEY VALUE --ttl 10m`",
    ),
    (
        "--nx --if-not-exists --condition-expression",
        "`quoral put KEY VALUE --if-absent` stores a value only if the key has none, in a `cas` keyspace",
    ),
    (
        "--conflicts",
        "only `quoral keyspace create` takes --conflicts. To change it, copy the keys into a new keyspace with `quoral dump` and `quoral load`",
    ),
    (
        "--rename --new-name",
        "a keyspace keeps its name. Copy its keys into a new one with `quoral dump` and `quoral load`",
    ),
    (
        "--partitions --vnodes --num-tokens",
        "bootstrap.partitions in the configuration sets the partitions of a whole cluster, at its first start",
    ),
    ("--engine", "storage.engine in the configuration chooses the engine of a new data directory"),
    ("--sort-key --range-key --clustering-key", "--sort SORT names the sort key"),
];

/// Words that mean the same below a verb, as in `quoral keyspace ls`. The first one that the verb has is suggested.
const SYNONYMS: [&str; 5] = [
    "list ls",
    "show list describe desc get info",
    "create add join new save meet",
    "drop delete remove del rm forget removenode",
    "leave decommission",
];

/// If the error is about a word of another tool, replaces clap's guess, which goes by spelling, with a tip.
pub fn add_tip(mut error: Error, program: &Command, arguments: &[OsString]) -> Error {
    let tip = match (error.get(ContextKind::InvalidSubcommand), error.get(ContextKind::InvalidArg)) {
        (Some(ContextValue::String(word)), _) => tip_for_verb(word, program, arguments),
        (_, Some(ContextValue::String(option))) => look_up(&OPTIONS, option),
        _ => None,
    };
    let is_unknown = matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument);
    if let (Some(tip), true) = (tip, is_unknown) {
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip.into()]));
    }
    error
}

fn tip_for_verb(typed: &str, program: &Command, arguments: &[OsString]) -> Option<String> {
    let mut parent = program;
    let mut path = program.get_name().to_owned();
    for argument in arguments.iter().take_while(|argument| *argument != typed) {
        if let Some(verb) = parent.find_subcommand(argument) {
            parent = verb;
            path = format!("{path} {}", verb.get_name());
        }
    }
    // Redis and CQL ignore case, and a statement of CQL ends with a semicolon.
    let word = typed.trim_end_matches(';').to_lowercase();
    let synonyms = SYNONYMS.iter().filter(|words| has(words, &word)).flat_map(|words| words.split(' '));
    let is_top = parent.get_name() == program.get_name();
    let own = match is_top {
        true => parent.find_subcommand(&word),
        false => std::iter::once(&*word).chain(synonyms).find_map(|name| parent.find_subcommand(name)),
    };
    match own {
        Some(verb) => Some(format!("the command is `{path} {}`", verb.get_name())),
        // Redis asks for its nodes with CLUSTER NODES and CLUSTER INFO.
        None if is_top || parent.get_name() == "cluster" => look_up(&VERBS, &word),
        None => None,
    }
}

fn has(words: &str, word: &str) -> bool {
    words.split(' ').any(|one| one == word)
}

fn look_up(tips: &[(&str, &str)], word: &str) -> Option<String> {
    tips.iter().find(|(words, _)| has(words, word)).map(|(_, tip)| (*tip).to_owned())
}
