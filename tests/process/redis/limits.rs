//! What is too large or never ends is refused, and harms no other client.

use quoral::types::limits::VALUE_BYTES_DEFAULT;

use super::{Resp, encode, start};

#[test]
fn a_frame_that_is_too_large_or_no_command_is_refused_before_it_has_arrived() {
    let cluster = start(1, "");
    let connect = || Resp::to(&cluster.nodes[0]);
    let mut client = connect();
    let large = encode(&[b"SET", b"a", &vec![b'x'; VALUE_BYTES_DEFAULT + 1]]);
    client.expect("MULTI", "+OK");
    client.send(&large[..40]);
    assert!(client.reply().ends_with("an argument has 1048577 bytes, over the limit of 1048576 bytes"));
    client.send(&large[40..]);
    client.expect("EXEC; GET a; SETRANGE a 2000000 x", "-EXECABORT; $-1; -ERR");

    for (bytes, error, is_closed) in [
        ("*2000000000\r\n", "-ERR the command has", false),
        ("*1\r\n*1\r\n*1\r\n", "-ERR Protocol error: expected '$', got '*'", true),
        ("*1\r\n$99999999999\r\n", "-ERR Protocol error: invalid bulk length", true),
        ("POST /\r\nHost: x\r\n\r\nSET a 1\r\n", "-ERR this port speaks the Redis protocol", true),
    ] {
        let mut client = connect();
        client.send(bytes.as_bytes());
        let reply = client.reply();
        assert!(reply.starts_with(error), "{reply}");
        assert!(!is_closed || client.reply().is_empty());
    }
    client.expect(
        &format!("SET {} 1; KEYS *[{}a]c; GET a", "a".repeat(1_000), "b".repeat(9_000)),
        "+OK; -ERR pattern; $-1",
    );
}

#[test]
fn a_node_without_room_for_a_command_refuses_it_and_keeps_the_connection() {
    let cluster = start(1, "[limits]\nbytes_in_flight = \"16MiB\"");
    let [mut hoarder, mut other] = [(); 2].map(|()| Resp::to(&cluster.nodes[0]));
    let large = encode(&[b"SET", b"a", &vec![b'x'; VALUE_BYTES_DEFAULT]]);
    hoarder.expect("MULTI", "+OK");
    for _ in 0..16 {
        hoarder.send(&large);
        assert_eq!(hoarder.reply(), "+QUEUED");
    }
    other.send(&large);
    assert!(other.reply().starts_with("-NOREPLICAS"));
    let medium = encode(&[b"SET", b"a", &[b'x'; 40_000]]);
    other.send(&[b"MULTI\r\n", &medium[..], &medium, b"*1\r\n$4\r\nEX"].concat());
    assert_eq!([(); 3].map(|()| other.reply()), ["+OK", "+QUEUED", "+QUEUED"]);
    other.send(b"EC\r\n");
    assert!(other.reply().starts_with("-EXECABORT"));
    hoarder.expect("DISCARD", "+OK");
    other.send(&large);
    assert_eq!(other.reply(), "+OK");
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_client_that_does_not_read_blocks_only_itself_and_loses_no_reply() {
    let cluster = start(1, "");
    let [mut deaf, mut other] = [(); 2].map(|()| Resp::to(&cluster.nodes[0]));
    other.expect(
        &format!("SETRANGE a {0} x; SETRANGE b {0} x", VALUE_BYTES_DEFAULT - 1),
        ":1048576; :1048576",
    );
    // That is more than the node holds for all clients together.
    deaf.send(("GET a\r\n".repeat(40) + &"GET b\r\nGET a\r\n".repeat(55) + "INCR n\r\n").as_bytes());
    for _ in 0..20 {
        assert_eq!(other.ask("GET a").len(), VALUE_BYTES_DEFAULT);
    }
    for _ in 0..150 {
        assert_eq!(deaf.reply().len(), VALUE_BYTES_DEFAULT);
    }
    assert_eq!(deaf.reply(), ":1");
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_script_that_never_ends_changes_nothing_and_fails_alone() {
    let cluster = start(1, "");
    let mut client = Resp::to(&cluster.nodes[0]);
    let script =
        |loops| format!("EVAL \"local n = redis.call('incr', KEYS[1]) while {loops} do end return n\" 1 n");
    client.expect(&[script(false), script(true), script(false)].join("; "), ":1; -ERR; :2");
    client.expect(&format!("MULTI; INCR n; {}; EXEC; GET n", script(true)), "+OK; +QUEUED; +QUEUED; -ERR; 2");
    // Each of these is within the limits.
    let long = ["EVAL 'for i = 1, 900000 do end' 1 n"; 400].join("; ");
    let replies = client.ask(&format!("MULTI; {long}; EXEC"));
    assert!(replies.ends_with("the limit of 250 ms. It has changed nothing"), "{replies}");
}

#[test]
fn a_pipeline_of_scripts_that_never_end_lets_those_of_others_pass() {
    let cluster = start(1, "");
    let [mut flood, mut other] = [(); 2].map(|()| Resp::to(&cluster.nodes[0]));
    flood.send(("EVAL 'while true do end' 0\r\n".repeat(64) + "SET done 1\r\n").as_bytes());
    assert!(flood.reply().starts_with("-ERR"));
    other.expect("EVAL \"return redis.call('exists', KEYS[1])\" 1 done", ":0");
}
