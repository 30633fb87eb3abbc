//! Keeps the endpoints of a client up to date: it looks names up, probes nodes and measures their distances in the background.
//!
//! Invariants:
//! 1. No request waits for this work.
//! 2. The work begins with the first routing table, failure or silence. So a program that sends a few requests without routing
//!    makes one connection.
//! 3. Nothing begins after the client was dropped.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, Weak};
use std::time::Duration;

use tokio::net::lookup_host;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::credentials::Login;
use crate::directory::Directory;
use crate::endpoint::{Endpoint, PROBE_TIMEOUT};
use crate::identity::KnownCluster;
use crate::streams::Streams;

/// The time between two rounds of lookups and probes after a failure.
const ROUND_MIN: Duration = Duration::from_millis(500);
/// The rounds become rarer as the last failure gets older, because some addresses never work: the time between them is its age
/// divided by this, up to [`ROUND_MAX`].
const ROUND_DIVISOR: u32 = 60;
const ROUND_MAX: Duration = Duration::from_secs(5);
/// The time between two rounds while all endpoints work.
const LOOKUP_EVERY: Duration = Duration::from_secs(30);
/// After this time a lookup that has not ended no longer keeps another one from beginning.
const LOOKUP_AWAITED: Duration = Duration::from_secs(30);

/// The endpoints of a client, and the stream to each.
#[derive(Debug)]
pub struct Nodes {
    pub known_cluster: KnownCluster,
    pub streams: Streams,
    directory: Mutex<Directory>,
    /// The endpoints that may get requests. It is never empty.
    usable: RwLock<Arc<[Arc<Endpoint>]>>,
    /// When each lookup has begun that has not ended.
    lookups: Mutex<BTreeMap<Arc<str>, Instant>>,
    has_trouble: Arc<Notify>,
    has_rounds: AtomicBool,
}

/// Exists while the task of the rounds does. That also ends if its runtime stops, and then another runtime may begin one.
struct Rounds(Weak<Nodes>);

impl Drop for Rounds {
    fn drop(&mut self) {
        if let Some(nodes) = self.0.upgrade() {
            nodes.has_rounds.store(false, Ordering::Release);
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        self.has_trouble.notify_one();
    }
}

impl Nodes {
    /// `endpoints` must not be empty.
    pub fn new(login: Arc<Login>, known_cluster: KnownCluster, endpoints: Vec<Arc<Endpoint>>) -> Nodes {
        Nodes {
            known_cluster,
            streams: Streams::default(),
            usable: RwLock::new(endpoints.clone().into()),
            directory: Mutex::new(Directory::new(login, endpoints)),
            lookups: Mutex::default(),
            has_trouble: Arc::default(),
            has_rounds: AtomicBool::default(),
        }
    }

    /// The endpoints that may get requests.
    pub fn usable(&self) -> Arc<[Arc<Endpoint>]> {
        self.usable.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub fn directory(&self) -> MutexGuard<'_, Directory> {
        self.directory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the addresses that the nodes advertise.
    pub fn set_members(self: &Arc<Nodes>, members: &[&str]) {
        self.change(|directory| directory.set_members(members));
        self.begin_rounds();
        self.round();
        for endpoint in self.usable().iter() {
            self.measure(endpoint);
        }
    }

    /// Must be called after a failure or a silence was noted in the endpoint.
    pub fn note_trouble(self: &Arc<Nodes>, endpoint: &Arc<Endpoint>) {
        // The own endpoint of a watch is not proved, and is never used again.
        if endpoint.is_proved() && endpoint.needs_probe() {
            self.probe(endpoint);
            self.begin_rounds();
            self.has_trouble.notify_one();
        }
    }

    fn change(&self, change: impl FnOnce(&mut Directory)) {
        let mut directory = self.directory();
        let before = directory.endpoints().to_vec();
        change(&mut directory);
        if directory.endpoints().iter().any(|one| !before.iter().any(|old| Arc::ptr_eq(old, one))) {
            // The first probe of a new endpoint may come too early.
            self.has_trouble.notify_one();
        }
        let usable = Vec::from_iter(directory.endpoints().iter().filter(|one| one.is_proved()).cloned());
        self.streams.keep_only(&usable);
        *self.usable.write().unwrap_or_else(PoisonError::into_inner) = usable.into();
    }

    /// Begins the background work, unless it has begun.
    pub fn begin_rounds(self: &Arc<Nodes>) {
        if self.has_rounds.swap(true, Ordering::AcqRel) {
            return;
        }
        let rounds = Rounds(Arc::downgrade(self));
        let has_trouble = self.has_trouble.clone();
        tokio::spawn(async move {
            let mut trouble_at = Instant::now();
            while let Some(is_troubled) = rounds.0.upgrade().map(|nodes| nodes.round()) {
                let troubled_pause = (trouble_at.elapsed() / ROUND_DIVISOR).clamp(ROUND_MIN, ROUND_MAX);
                let pause = if is_troubled { troubled_pause } else { LOOKUP_EVERY };
                sleep(ROUND_MIN).await;
                if timeout(pause - ROUND_MIN, has_trouble.notified()).await.is_ok() {
                    trouble_at = Instant::now();
                }
            }
        });
    }

    /// Begins the lookups and probes of one round. Returns whether any endpoint needs a probe.
    fn round(self: &Arc<Nodes>) -> bool {
        let names = Vec::from_iter(self.directory().to_look_up().cloned());
        for name in names {
            self.look_up(name);
        }
        self.probe_all()
    }

    fn lookups(&self) -> MutexGuard<'_, BTreeMap<Arc<str>, Instant>> {
        self.lookups.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn look_up(self: &Arc<Nodes>, name: Arc<str>) {
        let mut lookups = self.lookups();
        if lookups.get(&name).is_some_and(|began| began.elapsed() < LOOKUP_AWAITED) {
            return;
        }
        lookups.insert(name.clone(), Instant::now());
        drop(lookups);
        let nodes = Arc::downgrade(self);
        tokio::spawn(async move {
            let found: Vec<SocketAddr> =
                lookup_host(&*name).await.map(Vec::from_iter).unwrap_or_else(|error| {
                    tracing::debug!(name = &*name, %error, "a lookup has failed");
                    Vec::new()
                });
            let Some(nodes) = nodes.upgrade() else { return };
            nodes.lookups().remove(&name);
            nodes.change(|directory| directory.found(&name, &found));
            nodes.probe_all();
        });
    }

    /// Returns whether any endpoint needs a probe.
    fn probe_all(self: &Arc<Nodes>) -> bool {
        let troubled =
            Vec::from_iter(self.directory().endpoints().iter().filter(|one| one.needs_probe()).cloned());
        for endpoint in &troubled {
            self.probe(endpoint);
        }
        !troubled.is_empty()
    }

    /// Begins a probe in the background, unless one is running. It leaves a connection that requests can use.
    pub fn probe(self: &Arc<Nodes>, endpoint: &Arc<Endpoint>) {
        if !endpoint.begin_probe() {
            return;
        }
        let was_healthy = !endpoint.needs_probe();
        let endpoint = endpoint.clone();
        let known = self.known_cluster.clone();
        let nodes = Arc::downgrade(self);
        tokio::spawn(async move {
            let works = answers(&endpoint, &known).await;
            let is_new = works && !endpoint.is_proved();
            endpoint.end_probe(works);
            let Some(nodes) = nodes.upgrade() else { return };
            if is_new {
                nodes.change(Directory::update);
            } else if was_healthy && !works {
                nodes.note_trouble(&endpoint);
            }
            if works {
                nodes.measure(&endpoint);
            }
        });
    }

    /// Measures the distance in the background, until the endpoint proves near or fails to answer. This makes no connection, and does
    /// not change the endpoint's health.
    fn measure(self: &Arc<Nodes>, endpoint: &Arc<Endpoint>) {
        if endpoint.distance() == Some(Duration::ZERO) {
            return;
        }
        let Ok(measuring) = endpoint.measuring.clone().try_lock_owned() else { return };
        let nodes = Arc::downgrade(self);
        // The task must not keep the connection of an endpoint that the client has forgotten.
        let endpoint = Arc::downgrade(endpoint);
        tokio::spawn(async move {
            let _measuring = measuring;
            while nodes.strong_count() > 0
                && let Some(connection) = endpoint.upgrade().and_then(|endpoint| endpoint.open_connection())
                && let Some(took) = connection.round_trip(PROBE_TIMEOUT).await
                && let Some(pause) = endpoint.upgrade().and_then(|endpoint| endpoint.note_round_trip(took))
            {
                drop(connection);
                sleep(pause).await;
            }
        });
    }
}

/// Whether a node of the `known` cluster answers at the endpoint.
async fn answers(endpoint: &Endpoint, known: &KnownCluster) -> bool {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    let Ok(connection) = endpoint.connection(deadline).await else { return false };
    let outcome = connection.probe(known, &endpoint.address, deadline).await;
    outcome.inspect_err(|error| endpoint.note_failure(&connection, error)).is_ok()
}
