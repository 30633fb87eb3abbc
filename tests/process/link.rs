//! The network in front of a site or a node: a TCP proxy that can be cut or slow, and that sees whether records pass.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use crate::cluster::free_ports;

/// The keys in the tests of sites begin with it.
const KEY_PREFIX: &[u8] = b"key/";
/// A slow link also stands still now and then, as after a lost packet.
const STALL: Duration = Duration::from_secs(2);
const STALL_AFTER_BYTES: usize = 300_000;

#[derive(Default)]
struct State {
    is_cut: bool,
    /// For each direction of each connection.
    bytes_per_second: Option<u32>,
    keys_passed: usize,
    fatal_text: Option<&'static str>,
    sockets: Vec<TcpStream>,
}

#[derive(Clone)]
pub struct Link {
    pub address: SocketAddr,
    state: Arc<Mutex<State>>,
}

impl Link {
    pub fn to(node: SocketAddr) -> Link {
        Link::listen(0, node)
    }

    /// It also carries gossip, which is sent to the same port by UDP. Answers pass the link of the other node.
    pub fn to_peer(peer: SocketAddr) -> Link {
        let link = Link::listen(free_ports(1), peer);
        let socket = UdpSocket::bind(link.address).expect("a port");
        let relay = link.clone();
        std::thread::spawn(move || {
            let mut datagram = vec![0; 1 << 16];
            while let Ok(length) = socket.recv(&mut datagram) {
                if !relay.state().is_cut {
                    let _ = socket.send_to(&datagram[..length], peer);
                }
            }
        });
        link
    }

    fn listen(port: u16, node: SocketAddr) -> Link {
        let listener = TcpListener::bind(("127.0.0.1", port)).expect("a port");
        let link = Link { address: listener.local_addr().expect("bound"), state: Arc::default() };
        let accepting = link.clone();
        std::thread::spawn(move || {
            for near in listener.incoming().flatten() {
                let Ok(far) = TcpStream::connect(node) else { continue };
                let copy = |socket: &TcpStream| socket.try_clone().expect("a socket");
                accepting.state().sockets.extend([copy(&near), copy(&far)]);
                for (from, to) in [(copy(&near), copy(&far)), (far, near)] {
                    let link = accepting.clone();
                    std::thread::spawn(move || link.carry(from, to));
                }
            }
        });
        link
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no panic")
    }

    fn carry(&self, mut from: TcpStream, mut to: TcpStream) {
        let _ = to.set_nodelay(true);
        let bytes_per_second = self.state().bytes_per_second;
        let mut packet = vec![0; if bytes_per_second.is_some() { 1_500 } else { 1 << 16 }];
        let mut since_stall = 0;
        while let Ok(length @ 1..) = from.read(&mut packet) {
            if let Some(rate) = bytes_per_second {
                std::thread::sleep(Duration::from_secs(length as u64) / rate);
                since_stall += length;
                if since_stall >= STALL_AFTER_BYTES {
                    since_stall = 0;
                    std::thread::sleep(STALL);
                }
            }
            if self.state().is_cut {
                continue;
            }
            let is_in_packet =
                |text: &mut &str| packet[..length].windows(text.len()).any(|part| part == text.as_bytes());
            let is_fatal = self.state().fatal_text.take_if(is_in_packet).is_some();
            if is_fatal || to.write_all(&packet[..length]).is_err() {
                break;
            }
            let keys = packet[..length].windows(KEY_PREFIX.len()).filter(|part| *part == KEY_PREFIX).count();
            self.state().keys_passed += keys;
        }
        if !self.state().is_cut {
            let _ = to.shutdown(Shutdown::Both);
        }
    }

    /// It applies to new connections.
    pub fn slow_down(&self, bytes_per_second: u32) {
        self.state().bytes_per_second = Some(bytes_per_second);
    }

    /// The connections that were made since the link was last mended.
    pub fn connections(&self) -> usize {
        self.state().sockets.len() / 2
    }

    /// From now on all bytes are lost, and neither end is told.
    pub fn cut(&self) {
        self.state().is_cut = true;
    }

    /// The next packet with this text is lost, and its connection is closed.
    pub fn break_at(&self, text: &'static str) {
        self.state().fatal_text = Some(text);
    }

    /// Closes the connections, because they have lost bytes.
    pub fn mend(&self) {
        let mut state = self.state();
        for socket in state.sockets.drain(..) {
            let _ = socket.shutdown(Shutdown::Both);
        }
        state.is_cut = false;
    }

    /// Counts both directions.
    pub fn keys_passed(&self) -> usize {
        self.state().keys_passed
    }
}
