//! Looks up host names, so that slow or silent name servers don't keep nodes apart.
//!
//! The C library waits seconds for a dead name server before it asks the next one, and its lookup can't be
//! cancelled. That is longer than any caller waits, so a lookup outlives its callers.
//!
//! Rules:
//! 1. Each call asks the name servers, unless a lookup of that name is running. So a new address is noticed.
//! 2. The result is kept, also if no caller waits for it any more. A caller gets the last result if the
//!    running lookup takes longer than [`FRESH_WITHIN`].
//! 3. A name keeps its addresses while the name servers fail. It loses them when they say that it does not
//!    exist, because its addresses may then be given to a node of another cluster.
//! 4. Lookups have threads of their own. On the runtime's blocking threads they would hold up the commit log.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use dns_lookup::{LookupError, LookupErrorKind};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use crate::types::limits::LOOKUP_THREADS;

/// A healthy name server answers within this time, which is a small part of the time for a connection.
const FRESH_WITHIN: Duration = Duration::from_millis(100);
/// A name is forgotten if nobody has asked for it this long. Gossip asks for those of members all the time.
const UNUSED: Duration = Duration::from_secs(3_600);

/// Only its pool of blocking threads is used. They start when they are needed, and end when they are idle.
static THREADS: LazyLock<Runtime> = LazyLock::new(|| {
    let mut builder = Builder::new_current_thread();
    builder.max_blocking_threads(LOOKUP_THREADS).thread_name("lookup");
    builder.build().expect("a runtime without drivers needs nothing from the system")
});

/// Why a lookup has found no address. The text is that of the C library.
#[derive(Debug, Clone, thiserror::Error)]
enum Failure {
    #[error("{0}")]
    NoSuchName(String),
    #[error("{0}")]
    NoAnswer(String),
}

impl From<LookupError> for Failure {
    fn from(error: LookupError) -> Failure {
        match error.kind() {
            LookupErrorKind::NoName | LookupErrorKind::NoData => Failure::NoSuchName(error.to_string()),
            _ => Failure::NoAnswer(error.to_string()),
        }
    }
}

type Found = Result<Vec<IpAddr>, Failure>;

/// What is known of one host name.
struct Host {
    /// When its last lookup began.
    began: Instant,
    is_running: bool,
    /// `None` until its first lookup has ended.
    found: Option<Found>,
    /// Whether the name servers have failed since they gave the addresses in `found`.
    is_unconfirmed: bool,
}

impl Host {
    /// Takes the result of a lookup, by rule 3.
    fn finish(&mut self, name: &str, found: Found) {
        self.is_running = false;
        if let (Some(Ok(addresses)), Err(Failure::NoAnswer(error))) = (&self.found, &found) {
            if !std::mem::replace(&mut self.is_unconfirmed, true) {
                tracing::warn!(target: "quoral::net::resolver", name, ?addresses, %error,
                    "the name servers fail; this name keeps its addresses");
            }
        } else {
            self.found = Some(found);
            self.is_unconfirmed = false;
        }
    }
}

/// The host names that this process has asked for.
pub(super) struct Resolver {
    /// It blocks its thread.
    look_up: Arc<dyn Fn(&str) -> Found + Send + Sync>,
    hosts: Mutex<BTreeMap<String, watch::Sender<Host>>>,
}

impl Resolver {
    /// A resolver that asks the C library, and so follows the settings of the machine.
    pub(super) fn of_system() -> Resolver {
        Resolver::new(|host| Ok(dns_lookup::lookup_host(host)?.collect()))
    }

    fn new(look_up: impl Fn(&str) -> Found + Send + Sync + 'static) -> Resolver {
        Resolver { look_up: Arc::new(look_up), hosts: Mutex::default() }
    }

    /// The addresses of `host:port`. Only the first lookup of a host is awaited to its end.
    pub(super) async fn resolve(&self, name: &str) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = name.parse() {
            return Ok(vec![address]);
        }
        let malformed = || io::Error::new(io::ErrorKind::InvalidInput, format!("{name:?} is not host:port"));
        let (host, port) = name.rsplit_once(':').ok_or_else(malformed)?;
        let port = port.parse().map_err(|_| malformed())?;

        let mut host = self.begin(host);
        let began = host.borrow().began;
        let _ = timeout_at(began + FRESH_WITHIN, host.wait_for(|host| !host.is_running)).await;
        let found = host.wait_for(|host| host.found.is_some()).await.map_err(io::Error::other)?.found.clone();
        let addresses = found.expect("it was awaited").map_err(io::Error::other)?;
        Ok(addresses.into_iter().map(|ip| SocketAddr::new(ip, port)).collect())
    }

    /// Begins a lookup, unless one is running.
    fn begin(&self, name: &str) -> watch::Receiver<Host> {
        let now = Instant::now();
        let mut hosts = self.hosts.lock();
        if !hosts.contains_key(name) {
            hosts.retain(|_, host| host.borrow().began + UNUSED > now);
        }
        let unknown = Host { began: now, is_running: false, found: None, is_unconfirmed: false };
        let host = hosts.entry(name.to_owned()).or_insert_with(|| watch::Sender::new(unknown)).clone();
        let receiver = host.subscribe();
        if !host.borrow().is_running {
            host.send_modify(|host| {
                host.began = now;
                host.is_running = true;
            });
            let look_up = self.look_up.clone();
            let name = name.to_owned();
            THREADS.spawn_blocking(move || {
                let found = look_up(&name);
                host.send_modify(|host| host.finish(&name, found));
            });
        }
        receiver
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use tokio::time::timeout;

    use super::*;

    const OLD: [u8; 4] = [10, 0, 0, 1];
    const NEW: [u8; 4] = [10, 0, 0, 2];

    /// A resolver whose lookups each wait for a result from the test.
    struct Rig {
        resolver: Resolver,
        results: mpsc::Sender<Found>,
    }

    impl Rig {
        fn new() -> Rig {
            let (results, waiting) = mpsc::channel();
            let waiting = Mutex::new(waiting);
            let ended = || Err(Failure::NoAnswer("the test has ended".into()));
            let resolver = Resolver::new(move |_| waiting.lock().recv().unwrap_or_else(|_| ended()));
            Rig { resolver, results }
        }

        /// Asks as a link does, which does not wait for a slow lookup.
        async fn gives_up(&self) {
            let asked = timeout(Duration::from_millis(1), self.resolver.resolve("db:7401")).await;
            assert!(asked.is_err(), "{asked:?}");
        }

        /// Ends the running lookup.
        async fn finish(&self, found: Found) {
            let mut host = self.resolver.hosts.lock()["db"].subscribe();
            self.results.send(found).expect("the resolver is there");
            host.wait_for(|host| !host.is_running).await.expect("the resolver is there");
        }

        /// Asks while the name servers are silent.
        async fn ask(&self) -> Result<Vec<SocketAddr>, String> {
            self.resolver.resolve("db:7401").await.map_err(|error| error.to_string())
        }
    }

    #[tokio::test]
    async fn a_result_that_comes_late_serves_the_next_caller() {
        let rig = Rig::new();
        rig.gives_up().await;
        rig.finish(Ok(vec![OLD.into()])).await;
        assert_eq!(rig.ask().await, Ok(vec![(OLD, 7401).into()]));
        rig.finish(Ok(vec![NEW.into()])).await;
        assert_eq!(rig.ask().await, Ok(vec![(NEW, 7401).into()]));
    }

    #[tokio::test]
    async fn a_name_keeps_its_addresses_until_the_name_servers_deny_it() {
        let rig = Rig::new();
        rig.gives_up().await;
        rig.finish(Ok(vec![OLD.into()])).await;
        for _ in 0..2 {
            assert_eq!(rig.ask().await, Ok(vec![(OLD, 7401).into()]));
            rig.finish(Err(Failure::NoAnswer("try again".into()))).await;
        }
        assert_eq!(rig.ask().await, Ok(vec![(OLD, 7401).into()]));
        rig.finish(Err(Failure::NoSuchName("not known".into()))).await;
        assert_eq!(rig.ask().await, Err("not known".into()));
    }

    #[test]
    fn callers_share_a_lookup_which_takes_no_thread_of_their_runtime() {
        let runtime = Builder::new_current_thread().enable_time().max_blocking_threads(1).build();
        runtime.expect("a runtime").block_on(async {
            let rig = Rig::new();
            for _ in 0..5 {
                rig.gives_up().await;
            }
            assert_eq!(Arc::strong_count(&rig.resolver.look_up), 2, "one lookup is running");
            let other_work = timeout(Duration::from_secs(20), tokio::task::spawn_blocking(|| ())).await;
            assert!(other_work.is_ok());
        });
    }

    #[tokio::test]
    async fn numbers_and_malformed_names_need_no_lookup() {
        let rig = Rig::new();
        for name in ["10.0.0.1:7401", "[fd00::1]:7401"] {
            assert_eq!(rig.resolver.resolve(name).await.ok(), name.parse().ok().map(|at| vec![at]));
        }
        for name in ["db", "db:", "db:65536"] {
            let refused = rig.resolver.resolve(name).await.expect_err("it has no port");
            assert_eq!(refused.kind(), io::ErrorKind::InvalidInput);
        }
        assert!(rig.resolver.hosts.lock().is_empty());
    }
}
