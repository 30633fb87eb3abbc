//! The text of users stays text in logs, on terminals and in spreadsheets.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;

use quoral::text::escape::is_plain;
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::cluster::{Cluster, Node, READY_WITHIN, cli, said};
use crate::redis::port_of;

/// Two ways to begin an escape sequence, a mark that reverses the rest of the line, and what looks like the next line.
const NASTY: &str = "a\u{1b}[2J\u{9b}31m\u{202e}\r\nforged";

fn call(node: &Node, operation: &str, body: &Value) {
    let body = body.to_string();
    let mut stream = TcpStream::connect(port_of(node)).expect("the port is open");
    let headers = format!("x-amz-target: DynamoDB_20120810.{operation}\r\ncontent-length: {}", body.len());
    write!(stream, "POST / HTTP/1.1\r\nconnection: close\r\n{headers}\r\n\r\n{body}").expect("sent");
    let mut answer = String::new();
    stream.read_to_string(&mut answer).expect("an answer");
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
}

fn assert_plain(text: &str) {
    assert!(text.split('\n').all(|line| is_plain(line) && !line.starts_with("forged")), "{text:?}");
}

#[test]
fn no_control_character_reaches_a_log_or_a_terminal() {
    for format in ["text", "json"] {
        let mut cluster = Cluster::made(1);
        let node = &cluster.nodes[0];
        let more = format!("[log]\nformat = \"{format}\"\n[dynamodb]\nlisten = \"{}\"\n", port_of(node));
        node.configure(&more, &cluster.bootstrap());
        cluster.start_all();
        let node = &mut cluster.nodes[0];
        let table = json!({
            "TableName": "Orders",
            "BillingMode": "PAY_PER_REQUEST",
            "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
            "AttributeDefinitions": [
                {"AttributeName": "id", "AttributeType": "S"},
                {"AttributeName": NASTY, "AttributeType": "S"},
            ],
            "GlobalSecondaryIndexes": [{
                "IndexName": "by_other",
                "KeySchema": [{"AttributeName": NASTY, "KeyType": "HASH"}],
                "Projection": {"ProjectionType": "ALL"},
            }],
        });
        call(node, "CreateTable", &table);
        let expiry = json!({"Enabled": true, "AttributeName": NASTY});
        call(node, "UpdateTimeToLive", &json!({"TableName": "Orders", "TimeToLiveSpecification": expiry}));
        for verb in [&["index", "list"][..], &["keyspace", "show", "Orders"], &["status", "--wide"]] {
            assert_plain(&said(&cli(&[node.client], &[verb, &["--keyspace", "Orders"]].concat()).0));
        }
        node.signal(Signal::TERM);
        assert!(node.ended(READY_WITHIN).is_some());

        // The error that ends a node names its data directory.
        std::fs::write(node.dir.join(NASTY), "no directory").expect("a file");
        let config = std::fs::read_to_string(&node.config).expect("written");
        std::fs::write(&node.config, config.replace("\"data\"", &json!(NASTY).to_string())).expect("written");
        node.start();
        assert!(node.ended(READY_WITHIN).is_some());

        let log = node.log_text();
        assert_plain(&log);
        let has_name = |line: &&str| line.contains("\\u009b31m\\u202e");
        let (audit, others): (Vec<&str>, Vec<&str>) =
            log.lines().filter(has_name).partition(|line| line.contains("\"who\""));
        assert!(!audit.is_empty() && !others.is_empty(), "{log}");
        for line in log.lines().filter(|line| line.starts_with('{')) {
            serde_json::from_str::<Value>(line).expect(line);
        }
    }
}

#[test]
fn the_recipe_for_csv_passes_no_formula_on() {
    let manual = include_str!("../../docs/reference.md");
    let recipe =
        manual.split('`').find(|code| code.starts_with("jq ") && code.contains("@csv")).expect("a recipe");
    if Command::new("jq").arg("--version").output().is_err() {
        let _ = writeln!(std::io::stderr(), "SKIPPED: the recipe for CSV needs jq");
        return;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let formulas = ["=1", "+1", "-1", "@a", "\t=1", "\r=1"];
    let rows = formulas.map(|text| format!("{}\n", json!({"key": text, "sort": text, "value": text})));
    let harmless = json!({"key": "k", "value": "a=1"});
    std::fs::write(dir.path().join("out.ndjson"), format!("{}{harmless}\n", rows.concat())).expect("written");
    let csv = Command::new("sh").args(["-c", recipe]).current_dir(dir.path()).output().expect("runs");
    let expected = formulas.map(|text| format!("\"'{text}\",\"'{text}\",\"'{text}\"\n"));
    assert_eq!(said(&csv), expected.concat() + "\"k\",,\"a=1\"\n");
}
