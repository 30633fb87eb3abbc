//! Tests of the delays. The runtime's clock is paused, so they take no time, and the measured times are exact.

use std::collections::VecDeque;

use tokio::time::timeout;

use super::*;

const DELAY: Duration = Duration::from_millis(50);

/// A delayed stream, and the stream of its peer.
fn pair() -> (Box<dyn Stream>, DuplexStream) {
    let (socket, peer) = tokio::io::duplex(CHUNK_BYTES);
    (delayed(Box::new(socket), DELAY), peer)
}

#[tokio::test(start_paused = true)]
async fn each_write_takes_the_delay_in_each_direction_however_many_are_under_way() {
    let (stream, peer) = pair();
    tokio::spawn(async move {
        let (mut from, mut to) = tokio::io::split(peer);
        tokio::io::copy(&mut from, &mut to).await
    });
    let (mut echoes, mut outgoing) = tokio::io::split(stream);
    let start = Instant::now();
    let sent_at = |number: u8| start + Duration::from_millis(number.into());
    let write = async {
        for number in 0..200 {
            sleep_until(sent_at(number)).await;
            outgoing.write_u8(number).await.expect("written");
        }
    };
    let read = async {
        for number in 0..200 {
            assert_eq!(echoes.read_u8().await.expect("an echo"), number);
            assert_eq!(sent_at(number).elapsed(), 2 * DELAY);
        }
    };
    tokio::join!(write, read);
}

#[tokio::test(start_paused = true)]
async fn the_last_bytes_arrive_before_the_end_of_a_stream() {
    let (mut stream, mut peer) = pair();
    stream.write_all(b"out").await.expect("written");
    drop(stream);
    let mut text = String::new();
    peer.read_to_string(&mut text).await.expect("it ends");
    assert_eq!(text, "out");

    let (mut stream, mut peer) = pair();
    peer.write_all(b" and in").await.expect("written");
    drop(peer);
    stream.read_to_string(&mut text).await.expect("it ends");
    assert_eq!(text, "out and in");
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_does_not_read_blocks_the_writer_and_can_not_keep_a_dropped_stream_open() {
    let (mut stream, mut peer) = pair();
    let chunk = vec![7; CHUNK_BYTES];
    let mut written = 0;
    while let Ok(length) = timeout(10 * DELAY, stream.write(&chunk)).await {
        written += length.expect("written");
        assert!(written <= DELAYED_BYTES_MAX + 4 * CHUNK_BYTES, "{written}");
    }
    assert!(written >= DELAYED_BYTES_MAX / 2, "{written}");
    drop(stream);
    sleep(2 * (DELAY + LINGER)).await;
    assert_eq!(peer.write(b"x").await.map_err(|error| error.kind()), Err(io::ErrorKind::BrokenPipe));
}

/// A socket at which these datagrams of one byte have arrived, each from a port of 127.0.0.1.
struct Arrived(Mutex<VecDeque<(u8, u16)>>);

impl Datagrams for Arrived {
    fn send_to<'a>(&'a self, _: &'a [u8], _: SocketAddr) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }

    fn receive_from<'a>(&'a self, buffer: &'a mut [u8]) -> BoxFuture<'a, io::Result<(usize, SocketAddr)>> {
        Box::pin(async move {
            let next = self.0.lock().pop_front();
            let Some((byte, port)) = next else { return std::future::pending().await };
            buffer[0] = byte;
            Ok((1, SocketAddr::from(([127, 0, 0, 1], port))))
        })
    }
}

/// The bytes that a delayed socket receives, each with its time in milliseconds. Most calls are cancelled, as gossip's are.
async fn received(arrived: Vec<(u8, u16)>) -> Vec<(u8, u128)> {
    let delays = ["127.0.0.1:1=100ms", "127.0.0.1:2=20ms"].map(|text| text.parse().expect("a delay"));
    let socket = DelayedSocket::new(Arc::new(Arrived(Mutex::new(arrived.into()))), Arc::new(delays));
    let start = Instant::now();
    let mut buffer = [0];
    let mut all = Vec::new();
    while start.elapsed() < 2 * DELAY {
        if timeout(Duration::from_millis(3), socket.receive_from(&mut buffer)).await.is_ok() {
            all.push((buffer[0], start.elapsed().as_millis()));
        }
    }
    all
}

#[tokio::test(start_paused = true)]
async fn a_datagram_takes_half_of_the_round_trip_to_its_sender() {
    assert_eq!(received(vec![(9, 1), (8, 1), (7, 2), (6, 3)]).await, [(6, 0), (7, 10), (9, 50), (8, 50)]);
    assert_eq!(received(vec![(0, 1); DELAYED_DATAGRAMS_MAX + 5]).await.len(), DELAYED_DATAGRAMS_MAX);
}

#[test]
fn a_delay_names_one_port_or_all_ports_of_an_address() {
    let texts = ["10.0.0.1:7401=12ms", "10.0.0.2=70ms", "[::1]:7401=400ms"];
    let delays = texts.map(|text| text.parse::<PeerDelay>().expect("a delay"));
    assert_eq!(delays.map(|delay| delay.to_string()), texts);
    let ms =
        |peer: &str| round_trip_to(&delays, peer.parse().expect("an address")).map(|time| time.as_millis());
    let peers = ["10.0.0.1:7401", "10.0.0.1:7411", "10.0.0.2:7411", "[::ffff:10.0.0.2]:1", "10.0.0.3:7401"];
    assert_eq!(peers.map(ms), [Some(12), None, Some(70), Some(70), None]);
}
