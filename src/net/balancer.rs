//! Reads the header of the PROXY protocol, with which a load balancer names the client of a connection.
//!
//! Anybody can send such a header. So it only tells apart the clients that come from one address, for their shares of the node. It
//! grants nothing, and the audit log keeps the address of the connection.
//!
//! Caveat: the header must arrive with the first read, which the protocol demands of its senders.

use std::net::IpAddr;

use proxy_header::{ParseConfig, ProxyHeader};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::time::timeout;

use super::transport::Connection;
use super::wrong_port::FIRST_BYTES_WITHIN;

/// The size of the read buffer. The PROXY protocol is designed so that a header fits into the smallest TCP segment, of 536 bytes.
const HEADER_BYTES: usize = 536;

/// Returns the connection without its header, and the client that the header has named. `None` if the connection has failed.
pub async fn strip_header(connection: Connection) -> Option<(Connection, Option<IpAddr>)> {
    let mut stream = BufReader::with_capacity(HEADER_BYTES, connection.stream);
    let first_bytes = timeout(FIRST_BYTES_WITHIN, stream.fill_buf()).await.unwrap_or(Ok(&[])).ok()?;
    let (client, length) = parse(first_bytes);
    stream.consume(length);
    Some((Connection { stream: Box::new(stream), ..connection }, client))
}

/// The client, and the length of the header. A health check has a header without a client.
fn parse(first_bytes: &[u8]) -> (Option<IpAddr>, usize) {
    match ProxyHeader::parse(first_bytes, ParseConfig { include_tlvs: false, ..ParseConfig::default() }) {
        Ok((header, length)) => (header.proxied_address().map(|address| address.source.ip()), length),
        Err(_) => (None, 0),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    const V1: &[u8] = b"PROXY TCP4 10.0.0.7 10.0.0.1 50000 8000\r\n";
    const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x0a\0\0\x07\x0a\0\0\x01\xc3\x50\x1f\x40";
    const HEALTH_CHECK: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";

    #[tokio::test]
    async fn the_server_gets_the_request_without_the_header() {
        let named = Some(IpAddr::from([10, 0, 0, 7]));
        for (header, expected) in [(V1, named), (V2, named), (HEALTH_CHECK, None), (b"", None)] {
            let (mut far, near) = tokio::io::duplex(1_024);
            far.write_all(&[header, b"POST / HTTP/1.1"].concat()).await.expect("written");
            drop(far);
            let stripped = strip_header(Connection::new(near, ([10, 0, 0, 2], 1).into())).await;
            let (mut connection, client) = stripped.expect("it is open");
            let mut request = String::new();
            connection.stream.read_to_string(&mut request).await.expect("read");
            assert_eq!((client, &*request), (expected, "POST / HTTP/1.1"));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), cases: 2_000, ..ProptestConfig::default() })]

        #[test]
        fn a_damaged_header_takes_no_more_than_has_arrived(kind in 0..3_usize, at: usize, byte: u8, end in 0..50_usize) {
            let mut bytes = [V1, V2, HEALTH_CHECK][kind].to_vec();
            let at = at % bytes.len();
            bytes[at] = byte;
            bytes.truncate(end);
            prop_assert!(parse(&bytes).1 <= bytes.len());
        }
    }
}
