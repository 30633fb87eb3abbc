//! Seeds for the targets with what a node parses before a login.
//!
//! TLS handshakes and keys are random, so they can't be made again here. The corpora have some with the name `recorded-…`.

use prost::Message as _;
use quoral::net::tls::key::pem;
use quoral::proto;
use quoral::security::login::Mode;
use quoral::security::token::Secret;
use quoral::types::ids::TokenId;

use super::seeds::Seeds;
use super::targets::credentials::{HANDSHAKE, HEADER, KEY_FILE};
use super::targets::datagrams::{ARRIVE, CHANGE, CUT, INVENT, RESTART, SEND};
use super::targets::parts::joined;
use super::targets::{connections, datagrams};

fn bearer() -> String {
    format!("Bearer {}", Secret::new(TokenId(1), [0; 32]).reveal())
}

/// A frame of HTTP/2 (RFC 9113, section 4.1).
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("fits").to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The frames of a gRPC call. Its headers are not compressed, so that a fuzzer can change them.
fn call(stream: u32, path: &str, more: &[(&str, &str)], message: &[u8]) -> Vec<u8> {
    let usual =
        [(":method", "POST"), (":scheme", "http"), (":path", path), ("content-type", "application/grpc")];
    let text = |text: &str| [&[u8::try_from(text.len()).expect("fits")], text.as_bytes()].concat();
    let headers: Vec<u8> = usual
        .iter()
        .chain(more)
        .flat_map(|(name, value)| [vec![0], text(name), text(value)].concat())
        .collect();
    let body = [&[0, 0, 0, 0, u8::try_from(message.len()).expect("fits")], message].concat();
    [frame(1, 4, stream, &headers), frame(0, 1, stream, &body)].concat()
}

pub fn connections() -> Seeds {
    let token = bearer();
    let preface =
        [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(4, 0, 0, &[]), &frame(4, 1, 0, &[])].concat();
    let get = proto::GetRequest { key: "key".into(), ..Default::default() }.encode_to_vec();
    let grpc = joined(
        &[
            &preface,
            &call(1, "/grpc.health.v1.Health/Check", &[("grpc-timeout", "250m")], b"\x0a\x01x"),
            &call(3, "/grpc.health.v1.Health/Watch", &[], &[]),
            &call(5, "/quoral.v1.Kv/Get", &[], &get),
            &call(7, "/quoral.v1.Cluster/Status", &[("authorization", &token)], &[]),
        ],
        &[],
    );
    let metrics = format!("GET /metrics HTTP/1.1\r\nhost: n1\r\nauthorization: {token}\r\n\r\n");
    let chunked = b"POST /healthz HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n";
    let http = joined(&[b"GET /readyz HTTP/1.1\r\nhost: n1\r\n\r\n", metrics.as_bytes(), chunked], &[]);
    let by = |way: u8, parts: &[u8]| [&[way], parts].concat();
    vec![
        ("grpc-plain", by(0, &grpc)),
        ("http-plain", by(1, &http)),
        ("peer-plain", by(2, &joined(&[&preface], &[]))),
        ("grpc-decrypted", by(3, &grpc)),
        ("http-decrypted", by(4, &http)),
    ]
}

pub fn datagrams() -> Seeds {
    // The first datagram is rejected, the rejection comes back, and then the payload is sent again.
    let contact = [[SEND, 0, 1, 9], [ARRIVE, 1, 0, 0], [ARRIVE, 0, 1, 0], [ARRIVE, 1, 0, 0]].concat();
    let then = |steps: &[&[u8]]| [contact.clone(), steps.concat()].concat();
    let send = &[SEND, 0, 1, 255];
    vec![
        ("repeated", then(&[&[ARRIVE, 1, 0, 0], &[ARRIVE, 1, 2, 2], &[ARRIVE, 2, 0, 1]])),
        ("overtaken", then(&[send, send, &[ARRIVE, 1, 0, 0], &[ARRIVE, 1, 0, 1]])),
        ("changed", then(&[send, &[CHANGE, 1, 0, 0, 24, 1, 0, 1], &[CUT, 1, 0, 0, 41], &[ARRIVE, 1, 0, 0]])),
        ("invented", then(&[&[INVENT, 1, 0], &joined(&[&[b'E'; 48]], &[]), &[INVENT, 1, 0, 1, 0, b'G']])),
        (
            "restarted",
            then(&[&[RESTART, 1, 0], &[ARRIVE, 1, 0, 0], &[ARRIVE, 0, 1, 0], send, &[ARRIVE, 1, 0, 0]]),
        ),
    ]
}

pub fn credentials() -> Seeds {
    vec![
        ("header", [&[HEADER], bearer().as_bytes()].concat()),
        ("no-key", [&[KEY_FILE], pem("CERTIFICATE", b"no certificate").as_bytes()].concat()),
        ("authority-on-client-port", vec![HANDSHAKE, 0]),
        ("authority-on-peer-port", vec![HANDSHAKE, 2]),
    ]
}

/// This shows that the target can fail: its seeds are valid requests, and only the login keeps them from the handlers.
#[test]
fn the_seeds_of_connections_reach_all_handlers_unless_a_login_is_required() {
    let health = ["/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch"];
    let reached = |mode| -> Vec<Vec<String>> {
        connections().iter().map(|(_, input)| connections::reached(input, mode)).collect()
    };
    assert_eq!(reached(Mode::Required), [&[][..], &["/readyz"], &[], &health, &["/readyz"]]);
    let open = reached(Mode::Off);
    assert_eq!(open[3], [health, ["a direct call", "/quoral.v1.Cluster/Status"]].concat());
    assert_eq!(open[4], ["/readyz", "/metrics"]);
}

#[test]
fn the_seeds_of_datagrams_deliver_their_payloads() {
    let delivered: Vec<usize> = datagrams().iter().map(|(_, input)| datagrams::delivered(input)).collect();
    assert_eq!(delivered, [1, 3, 2, 1, 2]);
}
