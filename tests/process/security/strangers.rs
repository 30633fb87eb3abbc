//! What comes without the key is refused, logged once, and harms nobody.

use std::net::UdpSocket;

use quoral::net::tls::datagrams::{open, seal};
use quoral::net::tls::key::ClusterKeys;
use quoral::proto::kv_client::KvClient;
use quoral::security::replay::Header;
use quoral::types::limits::STRANGER_CONNECTIONS;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tonic::Code;

use super::{Dialer, PEER_NAME, Secured, WITHIN, foreign_key, issue};
use crate::client::put;

#[tokio::test]
async fn wrong_certificates_and_plain_text_are_refused_and_logged_once() {
    let secured = Secured::made(1).start_with("");
    let (node, key) = (secured.node(), secured.read("cluster.key"));
    let plain = Dialer { trusts: None, ..secured.stranger() };
    let foreign = issue(&foreign_key(), PEER_NAME, |_| ());
    let hello = async |dialer: &Dialer| {
        Dialer { name: PEER_NAME, ..dialer.clone() }.call(node.peer, "/quoral.v1.Peer/Hello", &()).await
    };
    for _ in 0..3 {
        let other_name = issue(&key, "shop.example", |_| ());
        for shows in [foreign.clone(), other_name.clone(), key.clone()] {
            assert!(hello(&secured.showing(shows)).await.is_none());
        }
        assert!(hello(&plain).await.is_none() && hello(&secured.stranger()).await.is_none());
        // Even the cluster's own authority names no user.
        for shows in [foreign.clone(), other_name] {
            assert!(secured.showing(shows).call(node.client, "/quoral.v1.Users/WhoAmI", &()).await.is_none());
        }
        let refusal = plain.call(node.client, "/quoral.v1.Users/WhoAmI", &()).await.expect("an answer");
        assert!(
            refusal.code() == Code::Unauthenticated && refusal.message().contains("--ca-file"),
            "{refusal:?}"
        );
    }
    assert!(hello(&secured.showing(issue(&key, PEER_NAME, |_| ()))).await.is_some());
    secured.admin("put k v");
    for parts in [
        ["peer port", "does not accept"],
        ["peer port", "not that of a node"],
        ["peer port", "plain text"],
        ["peer port", "no certificates"],
        ["client port", "does not accept"],
        ["\"what\":\"login\"", "plain text"],
    ] {
        assert_eq!(secured.audited(&parts).len(), 1, "{parts:?}");
    }
}

#[test]
fn a_datagram_that_is_foreign_changed_or_played_again_is_refused() {
    let secured = Secured::made(1).start_with("");
    let keys = ClusterKeys::read(&secured.path("cluster.key")).expect("a key");
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a socket");
    socket.connect(secured.node().peer).and_then(|()| socket.set_read_timeout(Some(WITHIN))).expect("set up");
    let header = |to, counter| Header { from: 7, to, counter, is_rejection: false };
    // The node answers a first contact with its session. It reads datagrams in order, so it has then judged all earlier ones.
    let session = |counter: u64| {
        socket.send(&seal(&keys, header(0, counter), vec![1])).expect("sent");
        let mut answer = [0; 1_500];
        let length = socket.recv(&mut answer).expect("an answer");
        let (header, rejected) = open(&keys, &answer[..length]).expect("made with the key");
        assert_eq!(rejected, counter.to_be_bytes(), "a stranger's datagram was answered");
        header.from
    };
    let to = session(1);
    let valid = seal(&keys, header(to, 2), b"junk".to_vec());
    let mut changed = seal(&keys, header(to, 3), b"junk".to_vec());
    changed[26] ^= 1;
    let foreign = seal(&ClusterKeys::generate().expect("a key"), header(0, 4), b"junk".to_vec());
    for datagram in [&valid[..], &valid, &valid, &changed, &foreign, b"Gossip", b"Gossip"] {
        socket.send(datagram).expect("sent");
    }
    session(5);
    for reason in ["not encrypted", "received before", "was changed"] {
        assert_eq!(secured.audited(&["gossip", reason]).len(), 1, "{reason}");
    }
    // Gossip logs the junk that reaches it.
    let losses = crate::cluster::eventually(WITHIN, || {
        let log = secured.node().log_text();
        log.lines().find(|line| line.contains("datagrams were lost")).map(str::to_owned).ok_or(log.clone())
    });
    assert!(losses.contains(": 1\""), "{losses}");
    secured.admin("put k v");
}

#[tokio::test]
async fn strangers_cannot_crowd_out_users_and_are_closed() {
    let secured = Secured::made(1).start_with("");
    let at = secured.node().client;
    let shop = secured.user(&secured.token("add shop --write default"));
    let mut early = KvClient::new(shop.channel(at));
    early.put(put("k", "v")).await.expect("a user");
    let mut strangers = Vec::new();
    for number in 0..STRANGER_CONNECTIONS + 20 {
        let mut stranger = tokio::net::TcpStream::connect(at).await.expect("a connection");
        // Some say nothing, and some stop in the middle of a handshake.
        stranger.write_all(&[0x16, 3, 1][..number % 4]).await.expect("sent");
        strangers.push(stranger);
    }
    early.put(put("k", "v")).await.expect("a user who was there before");
    KvClient::new(shop.channel(at)).put(put("k", "v")).await.expect("a user who comes later");
    let ended =
        tokio::time::timeout(WITHIN, strangers[0].read(&mut [0])).await.expect("the oldest has made room");
    assert!(matches!(ended, Ok(0) | Err(_)));
    let metrics = secured.showing(secured.read("cluster.key")).page(secured.node().http, "/metrics").await;
    let made_room = metrics
        .lines()
        .find_map(|line| line.strip_prefix("quoral_connections_refused_total{port=\"Client\"} "));
    assert!(made_room.and_then(|count| count.parse::<u64>().ok()) >= Some(20), "{metrics}");
}
