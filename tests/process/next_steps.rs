//! An error leads to the next step: it names a wrong port, knows the words of other tools, and gives advice that can be followed.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;

use serde_json::Value;

use crate::cluster::{Cluster, cli, free_ports, run, said};
use crate::redis::{encode, port_of, section};

const WITHIN: Duration = Duration::from_secs(60);

fn send(to: SocketAddr, bytes: &[u8]) -> TcpStream {
    let mut stream = TcpStream::connect(to).expect("the port is open");
    stream.set_read_timeout(Some(WITHIN)).expect("a timeout");
    stream.write_all(bytes).expect("the node reads");
    stream
}

/// The message of an HTTP error in DynamoDB's form.
fn refusal(to: SocketAddr, request: &str) -> String {
    let mut answer = String::new();
    send(to, request.as_bytes()).read_to_string(&mut answer).expect("an answer");
    assert!(answer.starts_with("HTTP/1.1 400"), "{answer}");
    let body: Value = serde_json::from_str(answer.split_once("\r\n\r\n").expect("a body").1).expect("JSON");
    body["message"].as_str().expect("a message").to_owned()
}

#[test]
fn each_kind_of_client_is_told_of_a_wrong_port() {
    let mut cluster = Cluster::made(1);
    let node = &cluster.nodes[0];
    let dynamodb = SocketAddr::new(node.client.ip(), free_ports(1));
    let (client, peer, http, redis) = (node.client, node.peer, node.http, port_of(node));
    node.configure(&format!("{}[dynamodb]\nlisten = \"{dynamodb}\"\n", section(node)), &cluster.bootstrap());
    cluster.start_all();

    for port in [peer, http, redis, dynamodb] {
        for verb in [&["get", "k"][..], &["put", "k", "v"], &["scan"], &["status"]] {
            // `cli` fails if a command tries for this long.
            let text = said(&cli(&[port], &[verb, &["--timeout", "1h"]].concat()).0);
            assert!(text.contains("`listen.client`") && !text.contains("may have"), "{verb:?}: {text}");
        }
    }
    let (put, _) = cli(&[http, redis, client], &["put", "k", "v", "--timeout", "1h"]);
    assert!(put.status.success(), "the next endpoint is tried: {}", said(&put));

    let list_tables = "POST / HTTP/1.1\r\nconnection: close\r\nx-amz-target: DynamoDB_20120810.ListTables\r\n\
                       content-length: 2\r\n\r\n{}";
    for (port, name) in
        [(client, "gRPC clients"), (peer, "other nodes"), (http, "HTTP port"), (redis, "Redis port")]
    {
        let text = refusal(port, list_tables);
        assert!(text.contains(name) && text.contains("`dynamodb.listen`"), "{text}");
    }
    for port in [client, peer, redis] {
        let text = refusal(port, "GET / HTTP/1.1\r\nhost: localhost\r\n\r\n");
        assert!(text.contains("`listen.http`"), "{text}");
    }
    for port in [client, peer, http, dynamodb] {
        // Some of these commands are split between two reads of the node.
        let commands = encode(&[b"HELLO"]).repeat(256);
        let mut replies = BufReader::new(send(port, &commands)).lines();
        for _ in 0..256 {
            let reply = replies.next().expect("a reply").expect("text");
            assert!(reply.starts_with("-ERR wrong port") && reply.contains("`redis.listen`"), "{reply}");
        }
    }
    let mut replies = BufReader::new(send(redis, b"ECHO HTTP/1.1\r\n")).lines();
    assert_eq!(replies.next().expect("a reply").expect("text"), "$8", "a command is not taken for HTTP");
}

#[test]
fn the_words_of_other_tools_lead_to_ours() {
    for (line, tip) in [
        ("set a 1", "`quoral put KEY VALUE`"),
        ("--keyspace carts KEYS *", "`quoral scan`"),
        ("GET a", "`quoral get`"),
        ("member list", "`quoral status`"),
        ("snapshot save x", "`quoral backup create FOLDER`"),
        ("decommission", "`quoral cluster leave NODE`"),
        ("tables;", "`quoral keyspace list`"),
        ("create-table --table-name t", "`aws dynamodb --endpoint-url URL`"),
        ("flushdb", "docs/reference.md"),
        ("help select", "`quoral scan`"),
        ("keyspace ls", "`quoral keyspace list`"),
        ("keyspace delete x", "`quoral keyspace drop`"),
        ("user create ann", "`quoral user add`"),
        ("cluster nodes", "`quoral status`"),
        ("scan --table-name t", "--keyspace NAME"),
        ("get a --prefix", "`quoral scan KEY --prefix TEXT`"),
        ("keyspace create carts --rf 5", "`quoral cluster replicas NAME N`"),
        ("keyspace update carts --conflicts cas", "`quoral dump`"),
        ("put a 1 --ex 10", "--ttl TIME"),
        ("-o json set a 1", "'set'; `quoral put KEY VALUE`"),
    ] {
        let (output, _) = run(&Vec::from_iter(line.split(' ')), WITHIN);
        let text = said(&output);
        assert!(output.status.code() == Some(2) && text.contains(tip), "{line}: {text}");
        assert!(!text.contains("similar"), "{line}: {text}");
    }
    assert!(said(&run(&["statsu"], WITHIN).0).contains("similar"), "a typo keeps clap's guess");
}

/// Says why the command line would refuse this advice, whatever the user puts in for its arguments.
fn flaw(program: &clap::Command, advice: &str) -> Option<String> {
    let mut verb = program;
    let mut options = Vec::new();
    let mut is_value = false;
    for word in advice.split_whitespace().take_while(|word| !["--", "|", "<", "help"].contains(word)) {
        if let Some(long) = word.strip_prefix("--").filter(|long| !long.contains('{')) {
            let Some(option) = verb.get_arguments().find(|option| option.get_long() == Some(long)) else {
                return Some(format!("{word} is no option"));
            };
            is_value = option.get_action().takes_values();
            options.push(option);
        } else if !std::mem::take(&mut is_value)
            && verb.has_subcommands()
            && word.starts_with(|c: char| c.is_ascii_lowercase())
        {
            let Some(next) = verb.find_subcommand(word) else { return Some(format!("{word} is no verb")) };
            verb = next;
        }
    }
    // A verb without options only names the command. With options, the reader takes it for complete.
    let mut required =
        verb.get_arguments().filter(|option| option.is_required_set() && !option.is_positional());
    let missing = required.find(|option| !options.is_empty() && !options.contains(option));
    missing.map(|option| format!("{option} is missing"))
}

fn check_advice(program: &clap::Command, path: &Path, flaws: &mut Vec<String>) {
    if path.is_dir() {
        for entry in path.read_dir().expect("a folder") {
            check_advice(program, &entry.expect("an entry").path(), flaws);
        }
        return;
    }
    let text = std::fs::read_to_string(path).expect("text");
    let code = Vec::from_iter(text.lines().filter(|line| !line.trim_start().starts_with("//"))).join(" ");
    for rest in code.split("`quoral ").skip(1) {
        let advice = rest.split(['`', '"']).next().unwrap_or_default();
        flaws
            .extend(flaw(program, advice).map(|flaw| format!("{}: quoral {advice}: {flaw}", path.display())));
    }
}

#[test]
fn each_command_that_a_message_names_exists_with_its_options() {
    let mut program = quoral_program::program::command();
    program.build();
    for wrong in ["sett KEY", "backup prune --stopped", "get KEY --prefix"] {
        assert!(flaw(&program, wrong).is_some(), "{wrong}");
    }
    let mut flaws = Vec::new();
    for folder in ["src", "client/src"] {
        check_advice(&program, &Path::new(env!("CARGO_MANIFEST_DIR")).join(folder), &mut flaws);
    }
    assert!(flaws.is_empty(), "{}", flaws.join("\n"));
}

#[test]
fn the_http_port_takes_the_header_of_a_load_balancer() {
    let cluster = Cluster::start(1);
    let request =
        "PROXY TCP4 10.0.0.7 10.0.0.1 50000 7402\r\nGET /healthz HTTP/1.1\r\nhost: localhost\r\n\r\n";
    let mut line = String::new();
    BufReader::new(send(cluster.nodes[0].http, request.as_bytes())).read_line(&mut line).expect("an answer");
    assert_eq!(line, "HTTP/1.1 200 OK\r\n");
}
