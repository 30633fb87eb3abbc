//! Logins, rights and the audit log on the Redis port. `tests/redis/programs` has a client with TLS.

use super::Secured;
use crate::cluster::{cli, said};
use crate::redis::{Resp, section};

#[test]
fn redis_clients_have_the_rights_of_their_tokens() {
    let secured = Secured::made(1);
    let redis = section(secured.node());
    let mut secured = secured.start_with(&format!("mode = \"optional\"\n{redis}"));
    secured.admin("keyspace create redis --conflicts cas");
    secured.admin("keyspace update redis --audit writes");
    let user = |name: &str, rights: &str| {
        let mut client = Resp::to(secured.node());
        client.expect(
            &format!("HELLO 2 AUTH default {}", secured.token(&format!("add {name} {rights}"))),
            "*14",
        );
        client
    };
    let script = "EVAL \"return redis.call('incr', KEYS[1])\" 1";
    let mut writer = user("writer", "--write redis");
    writer.expect("SET a1 1; SET b 1; SET b 2 GET; INCR b; GET b", "+OK; +OK; -NOPERM; -NOPERM; -NOPERM");
    let mut reader = user("reader", "--read redis");
    reader.expect("GET b; DBSIZE; SET b 2; FLUSHDB", "1; :2; -NOPERM; -NOPERM");
    let mut part = user("part", "--read redis:a --write redis:a");
    part.expect(
        &format!("DEL a1 b; INCR a1; {script} a1; SCRIPT LOAD 'return 1'"),
        "-NOPERM; :2; -NOPERM; -NOPERM",
    );
    part.expect("EVAL 'return 1' 0; EVAL_RO 'return 1' 1 a1; SCAN 0", "-NOPERM; -NOPERM; -NOPERM");
    secured.admin("user grant part --scripts");
    part.expect(&format!("{script} a1; {script} b; SCRIPT LOAD 'return 1'"), ":3; -NOPERM; e0e1f9fa");
    part.expect("RENAME a1 b; COPY b a2; COPY a1 a2", "-NOPERM; -NOPERM; :1");
    part.expect("EVAL \"return redis.call('incr', KEYS[2])\" 2 b a2", ":4");
    let copy = "EVAL \"return redis.call('incrby', KEYS[2], redis.call('get', KEYS[1]))\" 2";
    let mut copier = user("copier", "--read redis --write redis:a");
    copier.expect(&format!("{copy} b a3"), "-NOPERM");
    secured.admin("user grant copier --scripts");
    copier.expect(&format!("{copy} b a3; {copy} a3 b"), ":1; -NOPERM");
    part.expect(&format!("{copy} b a3"), "-NOPERM");
    reader.expect("RENAME a1 b; SUNION c d", "-NOPERM; *0");
    secured.audited(&["\"part\"", "\"hsetnx\"", "\"scripts\""]);
    secured.audited(&["\"part\"", "\"incr\"", "\"a1\""]);

    part.expect("AUTH secret; GET a1; MULTI; INCR a1", "-WRONGPASS; 3; +OK; +QUEUED");
    secured.admin("user remove part");
    part.expect("EXEC; GET a1; PING", "-NOAUTH; -NOAUTH; -NOAUTH");
    let token = secured.token("add boss --admin");
    part.expect(&format!("AUTH {token}; GET a1"), "+OK; 3");

    secured.cluster.kill_all();
    let secured = secured.start_with(&redis);
    let mut plain = Resp::to(secured.node());
    plain.expect(&format!("AUTH {token}; GET b; INFO"), "-NOAUTH this node requires TLS; -NOAUTH; -NOAUTH");
    plain.send(b"*2\r\n$4\r\nAUTH\r\n$5000\r\n");
    assert_eq!(plain.reply(), "-NOAUTH Authentication required.");
}

#[test]
fn a_node_with_a_key_names_a_wrong_port_too() {
    let secured = Secured::made(1);
    let redis = section(secured.node());
    let secured = secured.start_with(&redis);
    let mut browser = Resp::to(secured.node());
    browser.send(b"GET / HTTP/1.1\r\nhost: localhost\r\n\r\n");
    assert_eq!(browser.reply(), "HTTP/1.1 400 Bad Request");
    let text = said(&cli(&[secured.node().http], &["get", "k", "--timeout", "1h"]).0);
    assert!(text.contains("`listen.client`"), "{text}");
}
