//! Commands, transactions and scripts on several keys.

use std::sync::atomic::{AtomicBool, Ordering};

use super::{Resp, WITHIN, start};
use crate::cluster::eventually;

const INCR_BOTH: &str = "EVAL \"redis.call('incr', KEYS[2]) return redis.call('incr', KEYS[1])\"";
const INCR_SECOND: &str = "EVAL \"return redis.call('incr', KEYS[2])\"";

fn keys(count: usize) -> String {
    (0..count).map(|number| format!("k{number}")).collect::<Vec<_>>().join(" ")
}

/// The reply to the `EXEC` after these commands.
fn exec(client: &mut Resp, commands: &str) -> String {
    client.ask(&format!("MULTI; {commands}"));
    client.ask("EXEC")
}

#[test]
fn several_keys_change_together_or_not_at_all() {
    let cluster = start(1, "databases = [\"redis\", \"default\"]");
    let client = &mut Resp::to(&cluster.nodes[0]);
    client.expect("MSET a 5 b 1 a 0; WATCH a c; WATCH b", "+OK; +OK; +OK");
    assert_eq!(exec(client, &format!("INCR a; {INCR_SECOND} 2 a b")), "*2 :1 :2");
    assert_eq!(exec(client, &format!("INCR b; {INCR_BOTH} 2 a b")), "*2 :3 :2");
    client.expect("SET c 1 PXAT 4102444800123; RENAME c d; PEXPIRETIME d", "+OK; +OK; :4102444800123");
    client.expect("WATCH a c; SET c 1; DEL c; WATCH c", "+OK; +OK; :1; +OK");
    assert_eq!(exec(client, "INCR a; INCR b"), "*-1");

    client.expect("MSET a 9 '' 9; RENAME a ''; LCS a b", "-ERR key; -ERR key; -ERR LCS is not supported");
    for (call, error) in [("'get', 'c'", "GET on a key that is not in KEYS"), ("'lcs', 'a', 'b'", "LCS")] {
        let script = format!("EVAL \"redis.call('del', 'a', 'b') redis.pcall({call})\" 2 a b");
        client.expect(&script, &format!("-CROSSSLOT The script calls {error}"));
    }
    let too_many = "-ERR the transaction has 1001 different keys, and the limit is 1000.";
    assert!(exec(client, &format!("DEL a {}", keys(1_000))).starts_with(too_many));
    client.expect(&format!("{INCR_BOTH} 1001 {}", keys(1_001)), too_many);
    client.expect(&format!("{INCR_SECOND} 1001 {}; SUNION {}", keys(1_001), keys(101)), ":1; -WRONGTYPE");
    client.expect(&format!("WATCH {}", keys(1_001)), too_many);
    assert!(exec(client, "INCR a").starts_with("-EXECABORT"));
    let large: Vec<_> = (0..26).map(|number| format!("SETRANGE k{number} 1000000 x")).collect();
    assert!(exec(client, &large.join("; ")).starts_with("-ERR the new values together are over"));
    assert_eq!(client.ask("MGET a b k0 ''"), "*4 2 4 $-1 $-1");

    client.expect("COMMAND GETKEYS ZUNIONSTORE a 1 b WEIGHTS 2", "*2 a b");
    client.expect("BLPOP a 0; nope", "-ERR BLPOP is not supported; -ERR unknown");
    client.expect("WATCH a; SELECT 2; SELECT 1", "+OK; -ERR DB index; +OK");
    assert!(exec(client, "INCR a").starts_with("-CROSSSLOT WATCH"));
    client.expect("GET a; SET a 1; RENAME a b", "-ERR redis.databases; -ERR keyspace; -ERR");
    let log = cluster.nodes[0].log_text();
    assert!(log.contains("redis.databases names \"default\", which is no `cas` keyspace"));
}

fn change_by_block_and_script(count: usize) {
    let cluster = start(1, "");
    let client = &mut Resp::to(&cluster.nodes[0]);
    let all = keys(count);
    let sets = Vec::from_iter(all.split(' ').map(|key| format!("SET {key} 1 EX 1000")));
    assert_eq!(exec(client, &sets.join("; ")), format!("*{count}{}", " +OK".repeat(count)));
    assert_eq!(client.ask(&format!("WATCH {all}; INCR k99")), "+OK; :2");
    assert_eq!(exec(client, &format!("DEL {all}")), "*-1");
    let script =
        "local sum = 0 for _, key in ipairs(KEYS) do sum = sum + redis.call('getdel', key) end return sum";
    assert_eq!(
        client.ask(&format!("EVAL \"{script}\" {count} {all}; DBSIZE")),
        format!(":{}; :0", count + 1)
    );
}

#[test]
fn a_block_and_a_script_change_more_than_a_hundred_keys() {
    change_by_block_and_script(150);
}

/// A debug build can miss the deadline for so many keys on a crowded machine. The simulation has them in each run.
#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_block_and_a_script_change_a_thousand_keys() {
    change_by_block_and_script(1_000);
}

#[test]
fn a_block_that_is_too_large_changes_nothing_and_both_its_error_and_the_log_say_what_to_do() {
    let cluster = start(1, "");
    let client = &mut Resp::to(&cluster.nodes[0]);
    for (count, length, problem) in
        [(1_001, 4, "has 1001 different keys"), (300, 1_000, "have 300000 bytes together")]
    {
        let sets = Vec::from_iter((0..count).map(|number| format!("SET {number:0length$} 1")));
        let error = exec(client, &sets.join("; "));
        assert!(error.starts_with("-ERR") && error.contains(problem), "{error}");
        assert!(error.contains("fewer keys") && error.contains("redis.loose_transactions = true"), "{error}");
    }
    assert_eq!(client.ask("DBSIZE"), ":0");
    eventually(WITHIN, || {
        let log = cluster.nodes[0].log_text();
        if log.contains("a Redis client was refused: ERR the transaction has 1001") {
            Ok(())
        } else {
            Err(log)
        }
    });
}

#[test]
fn the_collections_of_a_command_have_a_limit_together() {
    let cluster = start(1, "");
    let client = &mut Resp::to(&cluster.nodes[0]);
    client.expect("EVAL \"return redis.call('sadd', KEYS[1], string.rep('x', 900000))\" 1 k0", ":1");
    client.expect("COPY k0 k1; COPY k0 k2; COPY k0 k3; COPY k0 k4", ":1; :1; :1; :1");
    client.expect(&format!("SDIFF {}; SDIFF {}", keys(4), keys(5)), "*0; -ERR collections");
}

#[test]
fn loose_transactions_take_any_number_of_keys_and_still_obey_watch() {
    let cluster = start(1, "loose_transactions = true");
    let client = &mut Resp::to(&cluster.nodes[0]);
    assert_eq!(exec(client, "MSET a 1 b 2; INCR a; INCR b; INCR a"), "*4 +OK :2 :3 :3");
    assert_eq!(exec(client, &format!("EXISTS a {}", keys(1_000))), "*1 :1");
    client.expect("HSET h f v; EXPIRE h 1000; RENAMENX h a; RENAME h a", ":1; :1; :0; +OK");
    client.expect("HGET a f; EXISTS h; PERSIST a; RENAME h a", "v; :0; :1; -ERR no such key");
    assert_eq!(exec(client, &format!("GET c; {INCR_SECOND} 2 a b")), "*2 $-1 :4");
    client.expect("WATCH b; INCR b", "+OK; :5");
    assert_eq!(exec(client, "DEL a; DEL b"), "*-1");
    client.expect("WATCH b", "+OK");
    assert_eq!(exec(client, "RENAME a c; DEL b"), "*2 +OK :1");
}

fn balances(reply: &str) -> Vec<i64> {
    reply.split(' ').skip(1).map(|word| word.parse().unwrap_or_else(|_| panic!("{reply}"))).collect()
}

/// Each of these moves 1 from `a` to `b`, and returns the last reply.
const TRANSFERS: [fn(&mut Resp) -> String; 3] = [
    |client| exec(client, "DECR a; INCR b"),
    |client| client.ask("EVAL \"return {redis.call('incr', KEYS[1]), redis.call('decr', KEYS[2])}\" 2 b a"),
    |client| {
        let read = client.ask("UNWATCH; WATCH a b; MGET a b");
        if let Some(refusal) = read.split("; ").find(|reply| is_refusal(reply)) {
            return refusal.to_owned();
        }
        let old = balances(read.strip_prefix("+OK; +OK; ").unwrap_or_else(|| panic!("{read}")));
        exec(client, &format!("SET a {}; SET b {}", old[0] - 1, old[1] + 1))
    },
];

/// Whether the reply says that nothing was applied. On an overloaded machine any request can miss its deadline.
fn is_refusal(reply: &str) -> bool {
    reply == "*-1" || reply.starts_with("-TRYAGAIN") || reply.starts_with("-NOREPLICAS")
}

/// Reads both balances at one instant, checks their sum, and returns that of `b`.
fn moved(client: &mut Resp) -> i64 {
    let seen = eventually(WITHIN, || {
        let reply = exec(client, "GET a; GET b");
        if is_refusal(&reply) { Err(reply) } else { Ok(balances(&reply)) }
    });
    assert_eq!(seen[0] + seen[1], 100, "{seen:?}");
    seen[1]
}

/// Repeats each transfer until it is acknowledged. Returns how many tries had an unknown outcome.
fn transfer_and_check(mut client: Resp) -> i64 {
    let mut unknown = 0;
    for transfer in TRANSFERS {
        let reply = eventually(WITHIN, || {
            let reply = transfer(&mut client);
            let is_unknown = reply.starts_with("-UNKNOWN");
            unknown += i64::from(is_unknown);
            if is_unknown || is_refusal(&reply) { Err(reply) } else { Ok(reply) }
        });
        assert!(reply.starts_with("*2"), "{reply}");
        moved(&mut client);
    }
    unknown
}

#[test]
fn concurrent_transfers_through_all_nodes_apply_once_and_keep_the_sum() {
    let cluster = start(3, "");
    let mut client = Resp::to(&cluster.nodes[0]);
    client.expect("MSETNX a 100 b 0", ":1");
    let unknown: i64 = std::thread::scope(|threads| {
        let clients = cluster.nodes.iter().cycle().take(6).map(Resp::to);
        let running = Vec::from_iter(clients.map(|client| threads.spawn(move || transfer_and_check(client))));
        running.into_iter().map(|thread| thread.join().unwrap()).sum()
    });
    let moved = moved(&mut client);
    assert!(
        (18..=18 + unknown).contains(&moved),
        "{moved} were moved, and {unknown} tries had an unknown outcome"
    );
}

#[test]
fn a_script_and_a_block_succeed_beside_clients_that_count_on_their_key() {
    const ROUNDS: usize = 10;
    let cluster = start(3, "");
    let is_done = AtomicBool::new(false);
    let count = |node| {
        let mut client = Resp::to(node);
        std::iter::repeat_with(|| client.ask("INCR total"))
            .take_while(|_| !is_done.load(Ordering::Relaxed))
            .count()
            + 1
    };
    let mut client = Resp::to(&cluster.nodes[0]);
    let (replies, counted) = std::thread::scope(|scope| {
        let counters = [1, 2].map(|at| {
            scope.spawn({
                let node = &cluster.nodes[at];
                move || count(node)
            })
        });
        let script = format!("{INCR_BOTH} 2 mine total");
        let replies = Vec::from_iter(
            (0..ROUNDS).map(|_| [client.ask(&script), exec(&mut client, "INCR total; INCR mine")]),
        );
        is_done.store(true, Ordering::Relaxed);
        (replies, counters.map(|counter| counter.join().unwrap()))
    });
    assert_eq!(client.ask("INCRBY mine 0"), format!(":{}", 2 * ROUNDS), "{replies:?}");
    assert_eq!(client.ask("INCRBY total 0"), format!(":{}", 2 * ROUNDS + counted[0] + counted[1]));
}
