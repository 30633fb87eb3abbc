//! One endpoint: the address of a node, the connection to it, and how well it has worked lately.
//!
//! An endpoint that failed is avoided for some time, and twice as long after each further failure in a row.
//! It must also answer a probe (`nodes.rs`) before it gets requests again, unless no other endpoint is left. So a
//! dead node delays no further requests.
//!
//! Invariants:
//! 1. At most one connection is being made at a time. All requests that wait for it get its outcome.
//! 2. When several requests fail on one broken connection, only the first failure counts. A newer connection
//!    is not closed because of the old one.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, timeout_at};
use tonic::transport;

use crate::connection::{Connection, PING_AFTER, SILENCE_LIMIT};
use crate::credentials::Login;
use crate::distance::RoundTrips;
use crate::error::{Cause, Code, Error, Reached, message_with_causes};
use crate::proto::ClockReading;
use crate::proto::liveness::PING_TIMEOUT;
use crate::route::Health;
use crate::tls::Untrusted;
use crate::traffic::Traffic;

/// How long an endpoint is avoided after its first failure.
const AVOID_MIN: Duration = Duration::from_millis(100);
/// The longest time that an endpoint is avoided while it is unreachable.
const AVOID_UNREACHABLE_MAX: Duration = Duration::from_secs(5);
/// The longest time that an endpoint is avoided while it can be reached but answers badly.
const AVOID_DEGRADED_MAX: Duration = Duration::from_secs(1);
/// The longest time for a probe, with its connection.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// The shortest time between two probes of an endpoint.
const PROBE_PAUSE: Duration = Duration::from_millis(100);
/// A clock of a node that was heard less than this ago is not replaced by a newer one, which saves work.
const CLOCK_FRESH: Duration = Duration::from_secs(1);
/// A clock of a node is used for this long. Two clocks may differ by one part in a thousand, which is 10 ms then.
const CLOCK_LIFETIME: Duration = Duration::from_secs(10);
/// HTTP/2 flow control: bytes that a node may send on one stream before this client has read them.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
/// HTTP/2 flow control: bytes that a node may send on all streams of one connection together.
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;

/// Numbers the connections of all endpoints, because streams are kept by address, and an address may get a new endpoint.
static NEXT_CONNECTION: AtomicU64 = AtomicU64::new(1);

/// One endpoint. All requests of a client share it.
#[derive(Debug)]
pub struct Endpoint {
    /// The address of the endpoint, as `host:port`.
    pub address: Arc<str>,
    /// The name whose lookup has brought the address, or else the address. The certificate of the node must have it.
    pub name: Arc<str>,
    pub traffic: Arc<Traffic>,
    /// The task that measures the distance holds this lock, so there is only one.
    pub measuring: Arc<tokio::sync::Mutex<()>>,
    /// Whether the user named this endpoint. Other endpoints were reported by the cluster, or found by a lookup.
    pub is_configured: bool,
    pub(crate) login: Arc<Login>,
    /// Its connection fails after so long without a byte from the node.
    pub silence_limit: Duration,
    transport: transport::Endpoint,
    state: Mutex<State>,
    /// This lock is held while a connection is being made.
    connecting: tokio::sync::Mutex<()>,
}

#[derive(Debug, Default)]
struct State {
    connection: Option<Connection>,
    /// The number of the newest connection, or 0 after it has failed.
    connection_number: u64,
    /// What the last failure showed. It holds until `avoid_until`, and while the endpoint is down.
    health: Health,
    /// Whether the endpoint has failed, and has answered nothing since.
    is_down: bool,
    /// Whether the endpoint has ever answered a probe.
    has_answered_probe: bool,
    /// No probe begins before this time.
    next_probe: Option<Instant>,
    /// All names that lead to this address.
    names: Vec<Arc<str>>,
    failures_in_a_row: u32,
    avoid_until: Option<Instant>,
    last_connect_error: Option<ConnectError>,
    clock: Option<HeardClock>,
    /// When the node last answered a request.
    answered_at: Option<Instant>,
    round_trips: RoundTrips,
}

/// The clock of the node as it was in one of its answers.
#[derive(Debug, Clone, Copy)]
struct HeardClock {
    /// The connection on which the answer came. Behind another one there may be another node.
    connection: u64,
    reading: ClockReading,
    /// When the answer came.
    at: Instant,
}

#[derive(Debug)]
struct ConnectError {
    at: Instant,
    error: Error,
}

impl State {
    fn count_failure(&mut self, health: Health, now: Instant) {
        let longest = if health == Health::Unreachable { AVOID_UNREACHABLE_MAX } else { AVOID_DEGRADED_MAX };
        let avoid_for = AVOID_MIN.saturating_mul(1 << self.failures_in_a_row.min(10)).min(longest);
        self.failures_in_a_row = self.failures_in_a_row.saturating_add(1);
        self.health = health;
        self.is_down = true;
        self.avoid_until = Some(now + avoid_for);
    }

    fn forget_failures(&mut self) {
        self.failures_in_a_row = 0;
        self.health = Health::Healthy;
        self.is_down = false;
        self.avoid_until = None;
    }
}

/// Checks an endpoint's name and returns its `host:port`.
fn parse_address(name: &str) -> Result<&str, Error> {
    let address = name.strip_prefix("http://").unwrap_or(name).trim_end_matches('/');
    let is_valid = |(host, port): (&str, &str)| !host.is_empty() && port.parse::<u16>().is_ok();
    if address.contains('/') || !address.rsplit_once(':').is_some_and(is_valid) {
        return Err(Error::invalid(format!("endpoint {name:?}: must be host:port")));
    }
    Ok(address)
}

impl Endpoint {
    /// Makes an endpoint that connects when it is first used. `name` is `host:port`, with or without
    /// `http://`.
    pub(crate) fn new(name: &str, is_configured: bool, login: &Arc<Login>) -> Result<Endpoint, Error> {
        let address = parse_address(name)?;
        Endpoint::at(address, address, is_configured, login)
    }

    /// Makes an endpoint for one `address` of a `name`. Both are `host:port`.
    pub(crate) fn at(
        address: &str,
        name: &str,
        is_configured: bool,
        login: &Arc<Login>,
    ) -> Result<Endpoint, Error> {
        parse_address(address)?;
        let invalid = |error: &dyn std::fmt::Display| Error::invalid(format!("endpoint {name:?}: {error}"));
        // Only the requests name `https`. In the endpoint's own URI it would ask tonic for a second layer of TLS.
        let scheme = if login.tls.is_some() { "https" } else { "http" };
        let transport = transport::Endpoint::from_shared(format!("http://{address}"))
            .map_err(|error| invalid(&error))?
            .origin(format!("{scheme}://{name}").parse().map_err(|error| invalid(&error))?)
            .http2_keep_alive_interval(PING_AFTER)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(Some(STREAM_WINDOW_BYTES))
            .initial_connection_window_size(Some(CONNECTION_WINDOW_BYTES));
        Ok(Endpoint {
            address: address.into(),
            name: name.into(),
            traffic: Arc::default(),
            measuring: Arc::default(),
            is_configured,
            login: login.clone(),
            silence_limit: SILENCE_LIMIT,
            transport,
            state: Mutex::new(State { names: vec![name.into()], ..State::default() }),
            connecting: tokio::sync::Mutex::default(),
        })
    }

    /// The same endpoint with another silence limit, which must not be below [`SILENCE_LIMIT`].
    pub fn with_silence_limit(self, silence_limit: Duration) -> Endpoint {
        Endpoint { silence_limit, ..self }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How well the endpoint works. An endpoint that failed counts as healthy again when it has answered, and the time to avoid it
    /// is over.
    pub fn health(&self, now: Instant) -> Health {
        let state = self.state();
        let is_avoided = state.avoid_until.is_some_and(|until| now < until);
        if is_avoided || state.is_down { state.health } else { Health::Healthy }
    }

    /// Whether it is not worth trying to connect now, because that has failed a moment ago.
    pub fn has_refused_lately(&self, now: Instant) -> bool {
        let state = self.state();
        state.health == Health::Unreachable && state.avoid_until.is_some_and(|until| now < until)
    }

    /// Whether the endpoint may get requests at all.
    pub fn is_proved(&self) -> bool {
        self.is_configured || self.state().has_answered_probe
    }

    pub fn needs_probe(&self) -> bool {
        !self.is_proved() || self.state().is_down
    }

    /// Returns `false` if a probe is running or has just ended. Otherwise the caller must make one.
    pub fn begin_probe(&self) -> bool {
        let now = Instant::now();
        let mut state = self.state();
        let is_due = state.next_probe.is_none_or(|at| now >= at);
        if is_due {
            state.next_probe = Some(now + PROBE_TIMEOUT);
        }
        is_due
    }

    /// Notes the end of a probe. A degraded node is avoided for its time even if it `works`, because it may be cut off from the others.
    pub fn end_probe(&self, works: bool) {
        self.change(|state| {
            state.next_probe = Some(Instant::now() + PROBE_PAUSE);
            if works {
                state.has_answered_probe = true;
                state.is_down = false;
                if state.health == Health::Unreachable {
                    state.forget_failures();
                }
            }
        });
    }

    /// `None` while it is unknown.
    pub fn distance(&self) -> Option<Duration> {
        self.state().round_trips.distance()
    }

    /// Notes how long a probe has taken. Returns the pause before the next one, or `None` if no more are needed.
    pub fn note_round_trip(&self, took: Duration) -> Option<Duration> {
        let mut state = self.state();
        state.round_trips.add(took);
        state.round_trips.pause()
    }

    /// Changes the state, and reports it if that makes the node go down or come back.
    fn change(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state();
        let was_down = state.is_down;
        let is_in_use = self.is_configured || state.has_answered_probe;
        change(&mut state);
        let is_down = state.is_down;
        // A subscriber may use the client.
        drop(state);
        if is_in_use && is_down && !was_down {
            tracing::warn!(node = &*self.address, "a node is down or silent");
        } else if is_in_use && was_down && !is_down {
            tracing::info!(node = &*self.address, "a node answers again");
        }
    }

    pub fn set_names(&self, names: Vec<Arc<str>>) {
        self.state().names = names;
    }

    /// The index of the first of these names that leads to this endpoint.
    pub fn rank_in(&self, names: &[&str]) -> Option<usize> {
        let state = self.state();
        names.iter().position(|name| state.names.iter().any(|own| **own == **name))
    }

    /// Whether a connection to the endpoint is open.
    pub fn is_connected(&self) -> bool {
        self.state().connection.as_ref().is_some_and(Connection::is_usable)
    }

    /// When the node last answered any request.
    pub fn answered_at(&self) -> Option<Instant> {
        self.state().answered_at
    }

    /// Notes that the node answered a request.
    pub fn note_success(&self) {
        self.change(|state| {
            state.answered_at = Some(Instant::now());
            state.forget_failures();
        });
    }

    /// Notes the clock of the node that an answer on `connection` has brought.
    pub fn note_clock(&self, connection: u64, reading: Option<ClockReading>) {
        let Some(reading) = reading else { return };
        let at = Instant::now();
        let mut state = self.state();
        let is_fresh = |heard: &HeardClock| heard.connection == connection && at < heard.at + CLOCK_FRESH;
        if !state.clock.as_ref().is_some_and(is_fresh) {
            state.clock = Some(HeardClock { connection, reading, at });
        }
    }

    /// What the clock of the node behind `connection` showed at a time, or a little less: the time that the answer was
    /// on its way is not counted. `None` if the node's clock was not heard lately.
    pub fn clock_at(&self, connection: u64, time: Instant) -> Option<ClockReading> {
        let heard = self.state().clock.filter(|heard| heard.connection == connection)?;
        let micros = |duration: Duration| u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let at_us = match time.checked_duration_since(heard.at) {
            Some(later) if later > CLOCK_LIFETIME => return None,
            Some(later) => heard.reading.at_us.saturating_add(micros(later)),
            None => heard.reading.at_us.saturating_sub(micros(heard.at - time)),
        };
        Some(ClockReading { at_us, ..heard.reading })
    }

    /// Notes that the node was silent for so long that another one has answered in its place. Other requests avoid it
    /// for a while.
    pub fn note_silence(&self) {
        self.change(|state| state.count_failure(Health::Degraded, Instant::now()));
    }

    /// Notes that a request on `connection` failed.
    pub fn note_failure(&self, connection: &Connection, error: &Error) {
        let now = Instant::now();
        self.change(|state| match error.reached {
            // The node may only be slow. If the connection is dead, the next keep-alive ping finds out.
            Reached::Connection if error.code == Code::DeadlineExceeded => {
                state.count_failure(Health::Degraded, now);
            }
            // Another request has reported this connection already, and there may be a new one by now.
            Reached::Connection | Reached::Nobody if state.connection_number != connection.number => {}
            Reached::Connection | Reached::Nobody => {
                state.connection = None;
                state.connection_number = 0;
                state.count_failure(Health::Unreachable, now);
            }
            Reached::Node if error.code == Code::Unavailable => state.count_failure(Health::Degraded, now),
            // Any other answer shows that the node works.
            Reached::Node => {
                state.answered_at = Some(now);
                state.forget_failures();
            }
        });
    }

    /// Returns the open connection, or makes one before `deadline`. An error means that nothing was sent.
    pub async fn connection(&self, deadline: Instant) -> Result<Connection, Error> {
        if let Some(connection) = self.open_connection() {
            return Ok(connection);
        }
        let began_to_wait = Instant::now();
        let too_late = || {
            let address = &self.address;
            Error::unreachable(format!("{address}: can't connect before the deadline; nothing was sent"))
        };
        let _connecting = timeout_at(deadline, self.connecting.lock()).await.map_err(|_| too_late())?;
        // Another request may have connected, or failed to, while this one waited for the lock.
        if let Some(connection) = self.open_connection() {
            return Ok(connection);
        }
        if let Some(last) = &self.state().last_connect_error
            && last.at >= began_to_wait
        {
            return Err(last.error.clone());
        }
        let host = self.name.rsplit_once(':').unwrap_or_default().0.to_owned();
        let (login, traffic) = (self.login.clone(), self.traffic.clone());
        let opened = Connection::open(self.transport.clone(), host, login, traffic, self.silence_limit);
        let outcome = match timeout_at(deadline, opened).await {
            Ok(Ok(connection)) => Ok(connection),
            Ok(Err(error)) => Err(self.connect_error(&error)),
            Err(_) => Err(too_late()),
        };
        match outcome {
            Ok(mut connection) => {
                let mut state = self.state();
                state.connection_number = NEXT_CONNECTION.fetch_add(1, Ordering::Relaxed);
                connection.number = state.connection_number;
                state.connection = Some(connection.clone());
                Ok(connection)
            }
            Err(error) => {
                let now = Instant::now();
                self.change(|state| {
                    state.count_failure(Health::Unreachable, now);
                    state.last_connect_error = Some(ConnectError { at: now, error: error.clone() });
                });
                Err(error)
            }
        }
    }

    fn connect_error(&self, error: &transport::Error) -> Error {
        let cause = std::error::Error::source(error);
        let causes = std::iter::successors(cause, |cause| cause.source());
        let mut io_errors = causes.filter_map(|cause| cause.downcast_ref::<std::io::Error>());
        let untrusted = io_errors.clone().find_map(|error| error.get_ref()?.downcast_ref::<Untrusted>());
        if let Some(untrusted) = untrusted {
            return Error::untrusted(format!("{}: {untrusted}", self.address));
        }
        let message = message_with_causes("can't connect", cause).unwrap_or_default();
        let is_refused = io_errors.any(|error| error.kind() == std::io::ErrorKind::ConnectionRefused);
        let cause = is_refused.then_some(Cause::ConnectionRefused);
        Error { cause, ..Error::unreachable(format!("{}: {message}; nothing was sent", self.address)) }
    }

    pub fn open_connection(&self) -> Option<Connection> {
        self.state().connection.clone().filter(Connection::is_usable)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_is_host_and_port() {
        for good in ["127.0.0.1:7400", "http://db.example:80", "http://[::1]:7400/"] {
            assert!(Endpoint::new(good, true, &Arc::default()).is_ok(), "{good}");
        }
        for bad in ["", "host", ":1", "h:x", "h:99999", "http://h:1/path", "https://h:1", "a b:1"] {
            let error = Endpoint::new(bad, true, &Arc::default()).map(|_| ()).expect_err(bad);
            assert_eq!(error.code, Code::InvalidArgument);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_endpoint_is_avoided_until_it_answers_a_probe() {
        let endpoint = Endpoint::new("127.0.0.1:1", true, &Arc::default()).expect("an address");
        let health = || endpoint.health(Instant::now());
        endpoint.note_silence();
        tokio::time::advance(AVOID_UNREACHABLE_MAX).await;
        assert!(endpoint.begin_probe() && !endpoint.begin_probe());
        endpoint.end_probe(false);
        assert_eq!(health(), Health::Degraded);
        endpoint.end_probe(true);
        assert_eq!(health(), Health::Healthy);
        endpoint.note_silence();
        endpoint.end_probe(true);
        tokio::time::advance(AVOID_MIN).await;
        assert_eq!(health(), Health::Degraded, "it is avoided twice as long after the second failure");
        endpoint.note_success();
        assert_eq!(health(), Health::Healthy);
    }

    #[tokio::test(start_paused = true)]
    async fn the_clock_of_a_node_is_known_on_its_connection_for_a_while() {
        let endpoint = Endpoint::new("127.0.0.1:1", true, &Arc::default()).expect("an address");
        let heard = Instant::now();
        let at = |connection, time| endpoint.clock_at(connection, time).map(|clock| clock.at_us);
        assert_eq!(at(1, heard), None);
        endpoint.note_clock(1, Some(ClockReading { process: 7, at_us: 5_000_000 }));
        assert_eq!(at(1, heard + Duration::from_millis(3)), Some(5_003_000));
        assert_eq!(at(1, heard - Duration::from_millis(3)), Some(4_997_000));
        assert_eq!(at(2, heard), None, "another node may be behind this connection");
        assert_eq!(at(1, heard + Duration::from_secs(11)), None, "the clocks may differ by now");
    }

    #[tokio::test]
    async fn a_refused_connection_is_unavailable_and_reached_nobody() {
        // The listener is dropped at once, so nothing listens on its port.
        let free = std::net::TcpListener::bind("127.0.0.1:0").expect("a port").local_addr().expect("bound");
        let endpoint = Endpoint::new(&free.to_string(), true, &Arc::default()).expect("an address");
        let deadline = Instant::now() + Duration::from_secs(5);
        let error = endpoint.connection(deadline).await.map(|_| ()).expect_err("nothing listens there");
        assert_eq!(error.reached, Reached::Nobody);
        assert_eq!(error.code, Code::Unavailable);
        assert!(error.surely_not_applied() && error.is_connection_refused());
        assert_eq!(endpoint.health(Instant::now()), Health::Unreachable);
    }
}
