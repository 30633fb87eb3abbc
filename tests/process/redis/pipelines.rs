//! Pipelines that are sent whole before any reply is read, and pipelines whose order matters across keys.

use quoral::effort::effort;

use super::{Resp, WITHIN, encode, start};

const PAGE_BYTES: usize = 100_000;

/// Sends pairs of a `GET` of a page and a `SET` of half that size, and then `tail`, without reading.
fn send_pairs(client: &mut Resp, pairs: usize, tail: &str) {
    client.0.get_ref().set_write_timeout(Some(WITHIN)).expect("a timeout");
    for number in 0..pairs {
        client.send(b"GET page\r\n");
        client.send(&encode(&[b"SET", format!("copy{number}").as_bytes(), &[b'x'; PAGE_BYTES / 2]]));
    }
    client.send(tail.as_bytes());
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn a_client_that_sends_all_before_it_reads_gets_a_reply_for_each_command() {
    let cluster = start(1, "[limits]\nbytes_in_flight = \"16MiB\"");
    let mut client = Resp::to(&cluster.nodes[0]);
    client.expect(&format!("SETRANGE page {} x", PAGE_BYTES - 1), ":100000");

    // This fits into the backlog.
    send_pairs(&mut client, 300, "");
    for _ in 0..300 {
        assert_eq!((client.reply().len(), &*client.reply()), (PAGE_BYTES, "+OK"));
    }

    // This pipeline does not fit into the buffers of the node and of the sockets, which Linux may grow to 36 MiB in each direction.
    // So the node refuses the end of the pipeline, and also the `MULTI` that follows. No command of that transaction may run.
    send_pairs(&mut client, 2_400, "");
    let is_refused = |reply: String| reply.starts_with("-ERR the pipeline is too large");
    let mut refused: Vec<_> = (0..4_799).map(|_| is_refused(client.reply())).collect();
    client.send(b"MULTI\r\n");
    refused.extend((0..2).map(|_| is_refused(client.reply())));
    let runs = Vec::from_iter(refused.chunk_by(PartialEq::eq).map(|run| (run[0], run.len())));
    assert!(matches!(runs[..], [(false, _), (true, _)]), "refused or not, and how many: {runs:?}");
    client.expect("SET late 1; EXEC; EXISTS late copy2399", "+QUEUED; -EXECABORT; :0");
}

#[test]
#[ignore = "CI runs it: ./check tests"]
fn an_ordered_pipeline_releases_a_lock_only_after_the_data_is_written() {
    let cluster = start(1, "ordered_pipelines = true\nloose_transactions = true");
    let [mut holder, mut other] = [(); 2].map(|()| Resp::to(&cluster.nodes[0]));
    let slow_write = "EVAL \"for i = 1, 300000 do end redis.call('set', KEYS[1], 1)\" 1 data";
    for commands in
        [format!("{slow_write}\r\nDEL lock\r\n"), format!("MULTI\r\n{slow_write}\r\nDEL lock\r\nEXEC\r\n")]
    {
        for _ in 0..effort(3, 10) {
            holder.expect("DEL data; SET lock 1", ":; +OK");
            holder.send(commands.as_bytes());
            while other.ask("EXISTS lock") == ":1" {}
            other.expect("EXISTS data", ":1");
            commands.lines().for_each(|_| drop(holder.reply()));
        }
    }
}
