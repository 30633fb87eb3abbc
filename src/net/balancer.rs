//! Reads the header of the PROXY protocol, with which a load balancer names the client of a connection.
//!
//! Anybody can send such a header. So it only tells apart the clients that come from one address, for their shares of the node. It
//! grants nothing, and the audit log keeps the address of the connection.
//!
//! Only the bytes decide whether there is a header, and not their time. Some balancers send it together with
//! the client's first request, which may come much later than the connection. A header that reached the
//! server would be answered like a request, and a Redis client would take each reply for that of its next
//! command.

use std::io::{self, Cursor};
use std::net::IpAddr;
use std::time::Duration;

use proxy_header::{Error, ParseConfig, ProxyHeader};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, BufReader};
use tokio::time::timeout;

use super::transport::{Connection, Stream};

/// The size of the read buffer. The PROXY protocol is designed so that a header fits into the smallest TCP segment, of 536 bytes.
const HEADER_BYTES: usize = 536;
/// The time from the first byte of a header to its last. It allows for several lost segments.
const REST_WITHIN: Duration = Duration::from_secs(10);
/// How the headers of the two versions begin.
const V1_SIGNATURE: &[u8] = b"PROXY ";
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

/// What the first bytes of a connection are.
#[derive(Debug, PartialEq, Eq)]
enum Beginning {
    /// A header of this many bytes. That of a health check has no client.
    Header { client: Option<IpAddr>, length: usize },
    /// They belong to the port's own protocol.
    Request,
    /// More bytes are needed. A header tells its length, which is at most about 64 KiB.
    Incomplete,
    /// They begin like a header, but its end can't be found.
    Damaged,
}

/// Returns the connection without its header, and the client that the header has named. `None` if the
/// connection has failed, has a damaged header, or has sent nothing for the time `idle`.
pub async fn strip_header(connection: Connection, idle: Duration) -> Option<(Connection, Option<IpAddr>)> {
    let mut stream = BufReader::with_capacity(HEADER_BYTES, connection.stream);
    timeout(idle, stream.fill_buf()).await.ok()?.ok()?;
    let (stream, client) = timeout(REST_WITHIN, read_header(stream)).await.ok()?.ok()?;
    Some((Connection { stream, ..connection }, client))
}

async fn read_header(
    mut stream: BufReader<Box<dyn Stream>>,
) -> io::Result<(Box<dyn Stream>, Option<IpAddr>)> {
    let mut bytes = Vec::new();
    loop {
        let consumed = bytes.len();
        bytes.extend(stream.fill_buf().await?);
        match parse(&bytes) {
            Beginning::Header { client, length } => {
                stream.consume(length.saturating_sub(consumed));
                return Ok((Box::new(stream), client));
            }
            Beginning::Request if consumed == 0 => return Ok((Box::new(stream), None)),
            Beginning::Request => {
                // The first piece, such as the P of POST, looked like a header. The server needs it too.
                bytes.truncate(consumed);
                let (reader, writer) = tokio::io::split(stream);
                return Ok((Box::new(tokio::io::join(Cursor::new(bytes).chain(reader), writer)), None));
            }
            Beginning::Incomplete if bytes.len() > consumed => stream.consume(bytes.len() - consumed),
            Beginning::Incomplete => return Err(io::ErrorKind::UnexpectedEof.into()),
            Beginning::Damaged => return Err(io::ErrorKind::InvalidData.into()),
        }
    }
}

fn parse(bytes: &[u8]) -> Beginning {
    // The library would ask for more after a short request too, such as an inline PING.
    let fits = |signature: &[u8]| bytes.starts_with(signature) || signature.starts_with(bytes);
    if !fits(V1_SIGNATURE) && !fits(V2_SIGNATURE) {
        return Beginning::Request;
    }
    let has_line_ended = bytes.starts_with(V1_SIGNATURE) && bytes.contains(&b'\n');
    match ProxyHeader::parse(bytes, ParseConfig { include_tlvs: false, ..ParseConfig::default() }) {
        Ok((header, length)) => {
            Beginning::Header { client: header.proxied_address().map(|address| address.source.ip()), length }
        }
        Err(Error::BufferTooShort) if !has_line_ended => Beginning::Incomplete,
        Err(_) => Beginning::Damaged,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tokio::io::AsyncWriteExt as _;
    use tokio::time::sleep;

    use super::*;

    const V1: &[u8] = b"PROXY TCP4 10.0.0.7 10.0.0.1 50000 8000\r\n";
    const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x0a\0\0\x07\x0a\0\0\x01\xc3\x50\x1f\x40";
    const HEALTH_CHECK: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
    const IDLE: Duration = Duration::from_secs(60);

    /// The client and the bytes that the server gets, if each piece comes after a pause.
    async fn served(pieces: &[&[u8]]) -> Option<(Option<IpAddr>, String)> {
        let (mut far, near) = tokio::io::duplex(4_096);
        let send = async move {
            for piece in pieces {
                sleep(Duration::from_secs(3)).await;
                let _ = far.write_all(piece).await;
            }
        };
        let serve = async {
            let connection = Connection::new(near, ([10, 0, 0, 2], 1).into());
            let (mut connection, client) = strip_header(connection, IDLE).await?;
            let mut request = String::new();
            connection.stream.read_to_string(&mut request).await.expect("read");
            Some((client, request))
        };
        tokio::join!(send, serve).1
    }

    #[tokio::test(start_paused = true)]
    async fn the_server_gets_the_request_without_the_header_however_they_arrive() {
        let named = Some(IpAddr::from([10, 0, 0, 7]));
        let long = [&V2[..14], &1_012_u16.to_be_bytes(), &V2[16..], &[0; 1_000]].concat();
        for (header, client) in [(V1, named), (V2, named), (&long, named), (HEALTH_CHECK, None), (b"", None)]
        {
            for request in ["POST / HTTP/1.1", "PING\r\n", "\r\nPING\r\n"] {
                let bytes = [header, request.as_bytes()].concat();
                for cut in 0..bytes.len() {
                    let served = served(&[&bytes[..cut], &bytes[cut..]]).await;
                    assert_eq!(served, Some((client, request.into())), "{bytes:?} cut at {cut}");
                }
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn no_part_of_a_damaged_header_reaches_the_server() {
        for header in
            [b"PROXY TCP4 nobody\r\nPING\r\n", b"PROXY TCP9 1 2 3 4\r\n".as_slice(), &V1[..20], &V2[..20]]
        {
            assert_eq!(served(&[header]).await, None, "{header:?}");
        }
        assert_eq!(parse(b"PROXY x\r\n"), Beginning::Damaged, "it is not awaited");
        assert_eq!(served(&Vec::from_iter(V1.chunks(1))).await, None, "it takes too long");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), cases: 2_000, ..ProptestConfig::default() })]

        #[test]
        fn a_damaged_header_takes_no_more_than_has_arrived(kind in 0..3_usize, at: usize, byte: u8, end in 0..50_usize) {
            let mut bytes = [V1, V2, HEALTH_CHECK][kind].to_vec();
            let at = at % bytes.len();
            bytes[at] = byte;
            bytes.truncate(end);
            if let Beginning::Header { length, .. } = parse(&bytes) {
                prop_assert!(length <= bytes.len());
            }
        }
    }
}
