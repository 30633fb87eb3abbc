//! Tests of the driver of gossip, with real sockets on loopback.

use std::net::Ipv6Addr;
use std::sync::atomic::{AtomicU32, Ordering};

use tokio::time::timeout;

use super::*;
use crate::net::transport::{Connection, Listener, TcpNetwork};
use crate::node::host::env::SystemClock;
use crate::types::ids::Nonce;

fn map() -> watch::Receiver<Arc<ClusterMap>> {
    watch::Sender::new(Arc::new(crate::ring::samples::map(3))).subscribe()
}

const PATIENCE: Duration = Duration::from_secs(20);

/// The network of one node. It keeps its socket for the whole test, so that no other one can take the port.
struct Loopback {
    socket: Arc<dyn Datagrams>,
    address: SocketAddr,
    lookups_of_own_name: AtomicU32,
}

/// This name stands for the node's own address, but its first lookup fails.
const LATE_NAME: &str = "late:7401";
/// So does this one, but its first lookup gives an address at which nobody listens.
const STALE_NAME: &str = "stale:7401";

async fn loopback() -> Arc<Loopback> {
    loop {
        let probe = std::net::UdpSocket::bind("127.0.0.1:0").expect("loopback");
        let address = probe.local_addr().expect("bound");
        drop(probe);
        // Another socket may have taken the port in between.
        if let Ok(socket) = TcpNetwork.bind(address).await {
            return Arc::new(Loopback { socket, address, lookups_of_own_name: AtomicU32::new(0) });
        }
    }
}

impl Network for Loopback {
    fn listen(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Box<dyn Listener>>> {
        TcpNetwork.listen(at)
    }
    fn connect<'a>(&'a self, to: &'a str) -> BoxFuture<'a, io::Result<Connection>> {
        TcpNetwork.connect(to)
    }
    fn bind(&self, at: SocketAddr) -> BoxFuture<'_, io::Result<Arc<dyn Datagrams>>> {
        assert_eq!(at, self.address);
        Box::pin(async { Ok(self.socket.clone()) })
    }
    /// Each name has an IPv6 address first, on which no node listens.
    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, io::Result<Vec<SocketAddr>>> {
        Box::pin(async move {
            let is_first = || self.lookups_of_own_name.fetch_add(1, Ordering::Relaxed) == 0;
            let address = match name {
                LATE_NAME if is_first() => return Err(io::Error::other("no such name")),
                STALE_NAME if is_first() => ([127, 0, 0, 2], self.address.port()).into(),
                LATE_NAME | STALE_NAME => self.address,
                _ => name.parse().map_err(io::Error::other)?,
            };
            Ok(vec![(Ipv6Addr::LOCALHOST, address.port()).into(), address])
        })
    }
}

fn speaker(node: u64, nonce: u64, advertised: String, generation: u64) -> Speaker {
    let disk = crate::types::ids::DiskId(node);
    let rank = watch::channel(None).1;
    Speaker { node: NodeId(node), advertised, nonce: Nonce(nonce), generation, disk, rank }
}

async fn boot(node: u64, nonce: u64, network: &Arc<Loopback>, seeds: &[Arc<Loopback>]) -> GossipHandle {
    let at = network.address;
    let clock = Arc::new(SystemClock::default());
    let speaker = speaker(node, nonce, at.to_string(), clock.wall().0);
    let seeds = seeds.iter().map(|seed| seed.address.to_string()).collect();
    let started = start(network.clone(), clock, nonce, speaker, map(), at, seeds).await;
    let (handle, driver) = started.expect("binds");
    tokio::spawn(driver);
    handle
}

async fn until(handle: &GossipHandle, what: &str, done: impl Fn(&Members) -> bool) -> Arc<Members> {
    let mut members = handle.watch();
    let found = timeout(PATIENCE, members.wait_for(|m| done(m))).await;
    match found {
        Ok(Ok(found)) => found.clone(),
        _ => panic!("not within {PATIENCE:?}: {what}; members are {:?}", handle.members()),
    }
}

fn live(members: &Members) -> usize {
    members.peers.values().filter(|p| p.liveness.is_live()).count()
}

#[tokio::test]
async fn three_drivers_find_each_other_and_notice_who_goes() {
    let places = [loopback().await, loopback().await, loopback().await];
    let a = boot(1, 11, &places[0], &places[..1]).await;
    let b = boot(2, 12, &places[1], &places[..1]).await;
    let c = boot(3, 13, &places[2], &places[..1]).await;
    for handle in [&a, &b, &c] {
        until(handle, "two peers", |m| live(m) == 2).await;
    }
    assert!(a.members().alone_since.is_none());

    let report = NodeReport { client_address: "127.0.0.1:7400".into(), load: 5, ..NodeReport::default() };
    b.publish(report.clone()).expect("in bounds");
    let said = until(&c, "b's state", |m| m.peers[&NodeId(2)].last_state.is_some()).await;
    assert_eq!(said.peers[&NodeId(2)].last_state.as_ref().map(|s| &s.report), Some(&report));
    let long = NodeReport { client_address: "x".repeat(300), ..report };
    assert!(b.publish(long).is_err());

    c.leave().await;
    assert_eq!(c.members().standing, Standing::Left);
    until(&a, "c left", |m| m.liveness(NodeId(3)) == Some(Liveness::Left)).await;

    // A death is noticed only after seconds.
    if crate::effort::effort(true, false) {
        return;
    }
    drop(b);
    until(&a, "b down", |m| m.liveness(NodeId(2)) == Some(Liveness::Down)).await;
    let b = boot(2, 22, &places[1], &places[..1]).await;
    until(&a, "b back", |m| m.is_live(NodeId(2)) && m.peers[&NodeId(2)].identity.nonce == Nonce(22)).await;
    until(&b, "a seen", |m| m.is_live(NodeId(1))).await;
}

#[tokio::test]
async fn a_node_waits_for_its_own_name_and_uses_the_addresses_that_fit_its_socket() {
    let places = [loopback().await, loopback().await];
    let a = boot(1, 11, &places[0], &[]).await;
    let at = places[1].address;
    let clock = Arc::new(SystemClock::default());
    let late = speaker(2, 12, LATE_NAME.into(), 1);
    let started = start(places[1].clone(), clock, 2, late, map(), at, Vec::new()).await;
    let (b, driver) = started.expect("it waits");
    // What it is told meanwhile must not be lost.
    b.look_at(vec![places[0].address.to_string()]).await;
    tokio::spawn(driver);
    assert_eq!((live(&b.members()), b.members().standing), (0, Standing::Active));
    let found = until(&a, "b joined", |m| m.is_live(NodeId(2))).await;
    assert_eq!(found.peers[&NodeId(2)].identity.address, at);
}

#[tokio::test]
async fn a_node_whose_name_had_an_old_address_takes_the_new_one() {
    let places = [loopback().await, loopback().await];
    let a = boot(1, 11, &places[0], &[]).await;
    let at = places[1].address;
    let clock = Arc::new(SystemClock::default());
    let seeds = vec![places[0].address.to_string()];
    let stale = speaker(2, 12, STALE_NAME.into(), 1);
    let (b, driver) = start(places[1].clone(), clock, 2, stale, map(), at, seeds).await.expect("binds");
    tokio::spawn(driver);
    until(&a, "b joined", |m| m.is_live(NodeId(2)) && m.peers[&NodeId(2)].identity.address == at).await;
    until(&b, "a seen", |m| m.is_live(NodeId(1)) && m.own.address == at).await;
}

#[tokio::test]
async fn a_node_without_a_name_can_leave() {
    let clock = Arc::new(SystemClock::default());
    let network = loopback().await;
    let at = network.address;
    let late = speaker(2, 12, LATE_NAME.into(), 1);
    let (b, driver) = start(network, clock, 2, late, map(), at, Vec::new()).await.expect("it waits");
    tokio::spawn(driver);
    timeout(PATIENCE, b.leave()).await.expect("it ends at once");
}

#[tokio::test]
async fn a_second_process_of_a_live_node_is_refused() {
    let places = [loopback().await, loopback().await, loopback().await];
    let a = boot(1, 11, &places[0], &[]).await;
    let b = boot(2, 12, &places[1], &places[..1]).await;
    until(&b, "joined", |m| live(m) == 1).await;
    until(&a, "joined", |m| live(m) == 1).await;
    let twin = boot(2, 99, &places[2], &places[..1]).await;
    let found = until(&twin, "refused", |m| m.standing != Standing::Active).await;
    assert_eq!(found.standing, Standing::Duplicate(b.members().own));
    assert_eq!(b.members().standing, Standing::Active);
}

#[tokio::test]
async fn an_address_that_nobody_can_reach_is_refused() {
    let nowhere: SocketAddr = "0.0.0.0:7401".parse().expect("an address");
    let speaker = speaker(1, 1, nowhere.to_string(), 1);
    let clock = Arc::new(SystemClock::default());
    let started = start(Arc::new(TcpNetwork), clock, 1, speaker, map(), nowhere, Vec::new()).await;
    let problem = started.err().expect("refused").to_string();
    assert!(problem.contains("0.0.0.0:7401"), "{problem}");
}
