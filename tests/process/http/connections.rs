//! Clients that are many, slow or gone, and a node that stops.

use quoral::types::limits::HTTP_CONNECTIONS;
use rustix::process::Signal;

use super::{Client, ask, configured, get, started};
use crate::cluster::{Node, READY_WITHIN, eventually};
use crate::open_files::start_with_files;

fn wait_for(node: &Node, path: &str, status: u16) {
    eventually(READY_WITHIN, || {
        let answer = get(node, path);
        if answer.status == status { Ok(()) } else { Err(format!("{path}: {}", answer.status)) }
    });
}

#[test]
fn clients_keep_their_connections_and_leave_room_for_health_checks() {
    let mut cluster = configured(1, "");
    let node = &mut cluster.nodes[0];
    // That leaves 350 files for clients, and a fifth of them for HTTP.
    start_with_files(node, 702);
    node.wait_ready();
    let mut clients: Vec<_> = (0..70).map(|_| Client::of(node)).collect();
    let mut all_are_served = || {
        for client in &mut clients {
            client.send("GET /v1/default/k", &[], "").answer().is(404);
        }
    };
    all_are_served();
    ask(node, "PUT /v1/default/k", &[], "v").refuses(503, "connections");
    let _silent: Vec<_> = (0..HTTP_CONNECTIONS + 10).map(|_| Client::of(node)).collect();
    get(node, "/healthz").is(200);
    all_are_served();
    clients.pop();
    wait_for(node, "/v1/default/k", 404);
}

#[test]
fn answers_and_bodies_that_stand_still_count_against_the_limits() {
    let cluster = started(1, "[limits]\nvalue_bytes = \"16MiB\"\nbytes_in_flight = \"1MiB\"");
    let node = &cluster.nodes[0];
    let mut sender = Client::of(node);
    let half = "v".repeat(8 << 20);
    sender.write(&format!(
        "PUT /v1/default/large?timeout=1m HTTP/1.1\r\ncontent-length: {}\r\n\r\n",
        2 * half.len()
    ));
    sender.write(&half).write(&half).answer().is(204);
    // The buffers of the sockets can't take this answer.
    sender.send("GET /v1/default/large?timeout=1m", &[], "").head().is(200);
    get(node, "/v1/default/large").refuses(503, "overloaded");
    drop(sender);
    wait_for(node, "/v1/default/absent", 404);

    // Only one of these bodies has room.
    let head = format!("PUT /v1/default/k HTTP/1.1\r\ncontent-length: {}\r\n\r\n", 2 * half.len());
    let mut senders = [Client::of(node), Client::of(node)];
    for sender in &mut senders {
        sender.write(&head).write(&half[..1 << 20]);
    }
    eventually(READY_WITHIN, || {
        let has_answer = |sender: &&mut Client| {
            let socket = sender.0.get_ref();
            socket.set_nonblocking(true).and_then(|()| socket.peek(&mut [0])).is_ok()
                && socket.set_nonblocking(false).is_ok()
        };
        senders.iter_mut().find(has_answer).map(Client::answer).ok_or_else(|| "none is refused".to_owned())
    })
    .refuses(503, "overloaded");
    ask(node, "PUT /v1/default/small", &[], "v").is(204);
}

#[test]
fn a_write_goes_on_when_its_client_leaves_or_its_node_stops() {
    let mut cluster = started(1, "");
    let node = &mut cluster.nodes[0];
    // The rows of one key run one after the other, so the batch is in progress for a while.
    let rows = |key: &str| {
        (1..=30).map(|at| format!(r#"{{"key":"{key}","value":{at}}}"#)).collect::<Vec<_>>().concat()
    };
    Client::of(node).send("POST /v1/default?timeout=1m", &[], &rows("left"));
    eventually(READY_WITHIN, || {
        let value = get(node, "/v1/default/left").body;
        if value == "30" { Ok(()) } else { Err(value) }
    });

    let mut client = Client::of(node);
    client.send("POST /v1/default?timeout=1m", &[], &rows("stopped"));
    wait_for(node, "/v1/default/stopped", 200);
    node.signal(Signal::TERM);
    assert_eq!(client.answer().is(200).json()["failed"], 0);
    assert!(node.ended(READY_WITHIN).is_some_and(|status| status.success()));
}
