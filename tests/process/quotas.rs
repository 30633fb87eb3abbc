//! What the clients and the operator of a keyspace see above its quota. `tests/sim/quotas.rs` checks the counts.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::time::Duration;

use crate::cluster::{Cluster, Node, cli, eventually, in_one_line, said};
use crate::fixtures::dynamodb::call;
use crate::redis::{self, Resp, port_of};
use crate::repair::metric;
use crate::space::{load, random_rows};

const WITHIN: Duration = Duration::from_secs(60);
const REACHED: &str = "has reached its quota of 1MiB";

/// Returns the exit code, and all that the command has printed.
fn quoral(cluster: &Cluster, line: &str) -> (Option<i32>, String) {
    let (output, _) = cli(&cluster.all_clients(), &Vec::from_iter(line.split(' ')));
    (output.status.code(), in_one_line(&said(&output)))
}

#[track_caller]
fn done(cluster: &Cluster, line: &str) -> String {
    let (code, text) = quoral(cluster, line);
    assert_eq!(code, Some(0), "{line}: {text}");
    text
}

/// Gives a keyspace of more than 1 MiB a quota of that size, and waits until the node has measured it.
fn limit(cluster: &Cluster, keyspace: &str) {
    done(cluster, &format!("keyspace update {keyspace} --quota 1MiB"));
    eventually(WITHIN, || match quoral(cluster, "status").1 {
        text if text.contains("of its quota of 1MiB, and refuses writes that add data") => {
            assert!(
                text.starts_with(&format!("A quota refuses writes to {keyspace}. Elsewhere: writes fine")),
                "{text}"
            );
            Ok(())
        }
        text => Err(text),
    });
    assert!(cluster.nodes[0].log_text().contains(REACHED));
}

fn http(node: &Node, method: &str, path: &str) -> String {
    let mut stream = TcpStream::connect(node.http).expect("the port is open");
    write!(
        stream,
        "{method} {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\ncontent-length: 0\r\n\r\n"
    )
    .expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    answer
}

#[test]
fn grpc_http_and_load_name_the_quota_until_it_is_lifted() {
    let cluster = crate::http::started(1, "");
    let node = &cluster.nodes[0];
    load(&cluster, "default", 12, 100_000);
    done(&cluster, "put small x");
    limit(&cluster, "default");
    eventually(WITHIN, || match done(&cluster, "keyspace list") {
        text if text.ends_with("QUOTA USED default lww 1 1 1 no - 1MiB 114%") => Ok(()),
        text => Err(text),
    });
    assert_eq!(metric(node, "quoral_keyspace_quota_bytes{keyspace=\"default\"}"), Ok(1 << 20));
    assert!(metric(node, "quoral_keyspace_quota_used_bytes{keyspace=\"default\"}").unwrap() > 1_200_000);
    assert_eq!(metric(node, "quoral_keyspace_quota_dead_bytes{keyspace=\"default\"}"), Ok(0));

    let (code, text) = quoral(&cluster, "put new x");
    assert!(
        code == Some(5) && text.contains(REACHED) && text.contains("nothing was applied"),
        "{code:?} {text}"
    );
    let answer = http(node, "PUT", "/v1/default/new");
    assert!(answer.starts_with("HTTP/1.1 507") && answer.contains(REACHED), "{answer}");
    let rows = cluster.dir.path().join("more");
    std::fs::write(&rows, random_rows(3, 10)).expect("written");
    let (_, text) = quoral(&cluster, &format!("load {} --row-timeout 2s", rows.display()));
    assert_eq!(text.matches("load: rows wait, each for up to 2s: ").count(), 1, "{text}");
    done(&cluster, "get small");
    done(&cluster, "del 1");

    assert!(!done(&cluster, "keyspace update default --quota none").contains("QUOTA"));
    done(&cluster, "put new x");
}

#[test]
fn redis_clients_can_still_read_delete_and_release_a_lock_by_a_script() {
    let cluster = redis::start(1, "");
    let mut client = Resp::to(&cluster.nodes[0]);
    client.expect(
        "SET lock me; RPUSH jobs a b; SETRANGE one 600000 x; SETRANGE two 600000 x",
        "+OK; :2; :6; :6",
    );
    limit(&cluster, "redis");
    let full = format!("-OOM keyspace \"redis\" {REACHED}");
    let store = "\"return redis.call('set', KEYS[1], 'x')\"";
    for command in
        ["SET a b", "INCR n", "MSET a b c d", &format!("EVAL {store} 1 a"), &format!("EVAL {store} 2 a b")]
    {
        client.expect(command, &full);
    }
    client.expect("GET lock; LPOP jobs; EXPIRE jobs 100; EXISTS a n c", "me; a; :1; :0");
    let renew = "\"return redis.call('pexpire', KEYS[1], 90000)\"";
    let commands = format!(
        "EVAL {renew} 1 lock; EVAL {store} 1 a; EVAL {store} 1 a; RENAME jobs job; EVAL {renew} 1 job"
    );
    client.expect(&commands, ":1; -OOM; -OOM; +OK; :1");
    let append = "\"return redis.call('append', KEYS[1], 'x')\"";
    client.expect(&format!("EVAL {renew} 1 lock; EVAL {append} 1 lock; EVAL {renew} 1 lock"), ":1; -OOM; :1");
    let release = "\"if redis.call('get', KEYS[1]) == 'me' then return redis.call('del', KEYS[1]) end\"";
    client.expect(&format!("EVAL {release} 1 lock; EXISTS lock; DEL one"), ":1; :0; :1");
    eventually(WITHIN, || match client.ask("SET a b") {
        reply if reply == "+OK" => Ok(()),
        reply => Err(reply),
    });
}

#[test]
fn dynamodb_clients_are_refused_and_a_repeated_transaction_gets_its_answer() {
    let mut cluster = Cluster::made(1);
    let section = format!("[dynamodb]\nlisten = \"{}\"\n", port_of(&cluster.nodes[0]));
    cluster.nodes[0].configure(&section, &cluster.bootstrap());
    cluster.start_all();
    let node = &cluster.nodes[0];
    let schema = r#"{"TableName": "Logs", "BillingMode": "PAY_PER_REQUEST", "KeySchema": [{"AttributeName": "k", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "k", "AttributeType": "S"}]}"#;
    call(node, "CreateTable", schema);
    let item = |key: &str, bytes| {
        format!(r#""Item": {{"k": {{"S": "{key}"}}, "v": {{"S": "{}"}}}}"#, "x".repeat(bytes))
    };
    let put = |key, bytes| format!(r#"{{"TableName": "Logs", {}}}"#, item(key, bytes));
    let transaction = |token| {
        format!(r#"{{"ClientRequestToken": "{token}", "TransactItems": [{{"Put": {}}}]}}"#, put("t", 1))
    };
    for key in ["a", "b", "c"] {
        assert_eq!(call(node, "PutItem", &put(key, 390_000)).to_string(), "{}");
    }
    assert_eq!(call(node, "TransactWriteItems", &transaction("first")).to_string(), "{}");
    limit(&cluster, "Logs");

    let batch = format!(r#"{{"RequestItems": {{"Logs": [{{"PutRequest": {{{}}}}}]}}}}"#, item("d", 1));
    let refused =
        [("PutItem", put("d", 1)), ("BatchWriteItem", batch), ("TransactWriteItems", transaction("second"))];
    for (operation, body) in refused {
        let answer = call(node, operation, &body).to_string();
        assert!(
            answer.contains("LimitExceededException") && answer.contains(REACHED),
            "{operation}: {answer}"
        );
    }
    assert_eq!(call(node, "TransactWriteItems", &transaction("first")).to_string(), "{}");
    assert_eq!(
        call(node, "DeleteItem", r#"{"TableName": "Logs", "Key": {"k": {"S": "a"}}}"#).to_string(),
        "{}"
    );
}
