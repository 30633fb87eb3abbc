//! The client: its endpoints, the routing table, the retry budget, and the one loop that sends every request.
//!
//! Invariants:
//! 1. A request ends at its deadline, whatever happens to connections, retries and refreshes of the table.
//!    Nodes are given a slightly earlier deadline, so that an answer has time to arrive. An answer tells the
//!    caller more than a timeout.
//! 2. The routing table is refreshed in the background. No request waits for it.
//! 3. There is always an endpoint to try (`directory.rs`).
//! 4. A request is sent only on a connection whose node belongs to the client's cluster, as far as the node tells. The
//!    exception is a client that has one endpoint and no cluster yet, because it has nothing to mix up.

use std::collections::BTreeMap;
use std::future::Future;
use std::mem::take;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use futures_util::future::{OptionFuture, join};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::metadata::MetadataMap;
use tonic::{Response, Status};

use crate::attempt::{AnswerSlot, Attempt, Boxed, History, SendAttempt};
use crate::connection::Connection;
use crate::credentials::Login;
use crate::endpoint::Endpoint;
use crate::error::{Error, FailedAttempts, Reached};
use crate::hedge::{Hedged, Hedging, hedge};
use crate::identity::KnownCluster;
use crate::nodes::Nodes;
use crate::op::Op;
use crate::proto;
use crate::retry::{Budget, Decision, RequestState, RetryPolicy, decide, has_time_for_attempt, is_node_gone};
use crate::route::{RoutingKey, RoutingTable};
use crate::streams::{StreamError, Streams};
use crate::tries::Tries;

/// The `conflicts` of the keyspaces by name, and until when they may be used.
type Policies = Option<(Instant, BTreeMap<String, String>)>;

/// How long a complete routing table is used before it is refreshed.
const TABLE_LIFETIME: Duration = Duration::from_secs(30);
/// How long a routing table is used if some nodes are missing in it. Each further incomplete table is used
/// for twice as long as the one before, up to [`INCOMPLETE_TABLE_LIFETIME_MAX`].
const TABLE_LIFETIME_MIN: Duration = Duration::from_secs(1);
/// In a rolling restart, the client must learn the new address of a node before the last node that it knows is gone.
const INCOMPLETE_TABLE_LIFETIME_MAX: Duration = Duration::from_secs(4);
/// How long a refresh in the background may take. After a failed refresh the client waits for the same time
/// before it tries again.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(2);

/// For this time after a write with a request id was sent, no other attempt is sent unless the node has answered. A node
/// that gets the first attempt within 60 ms relies on this, and applies it without asking other nodes about the id.
const ALONE: Duration = Duration::from_millis(75);

/// The settings of a client. [`Builder`](crate::Builder) describes and sets them.
#[derive(Debug, Clone)]
pub(crate) struct Settings {
    pub timeout: Duration,
    pub retries: RetryPolicy,
    pub routing: bool,
    pub in_order: bool,
    pub request_ids: bool,
    pub streams: bool,
    pub answer_margin: Duration,
    pub hedge_after: Option<Duration>,
}

/// A client of one cluster.
///
/// It is cheap to clone. Clones share the connections, the retry budget and the routing table, so a program
/// needs one client only. Requests begin at [`Client::keyspace`], [`Client::session`] or
/// [`Client::pipeline`].
#[derive(Debug, Clone)]
pub struct Client {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    settings: Settings,
    login: Arc<Login>,
    budget: Mutex<Budget>,
    nodes: Arc<Nodes>,
    table: RwLock<Arc<RoutingTable>>,
    /// The number of requests so far. With it, requests take turns among equal endpoints.
    turn: AtomicUsize,
    is_refreshing: AtomicBool,
    /// When the table must be refreshed. `None` means at the first request.
    next_refresh: Mutex<Option<Instant>>,
    /// How long the present table may be used.
    table_lifetime: Mutex<Duration>,
    policies: Mutex<Policies>,
}

/// Exists while a refresh runs in the background. When it is dropped, the next refresh may begin. It is also
/// dropped if the runtime stops in the middle of the refresh.
struct BackgroundRefresh(Client);

impl Drop for BackgroundRefresh {
    fn drop(&mut self) {
        self.0.shared.is_refreshing.store(false, Ordering::Release);
    }
}

/// A successful answer, and how many attempts it took.
pub(crate) struct Answered<T> {
    pub answer: T,
    /// How many attempts the request took, including the first.
    pub attempts: u32,
    /// Whether an attempt besides the one that was answered may have been applied.
    pub has_doubt: bool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Client {
    /// Makes a client. `endpoints` must not be empty.
    pub(crate) fn new(
        settings: Settings,
        budget: Budget,
        known_cluster: KnownCluster,
        login: Arc<Login>,
        endpoints: Vec<Arc<Endpoint>>,
    ) -> Client {
        let shared = Shared {
            settings,
            nodes: Arc::new(Nodes::new(login.clone(), known_cluster, endpoints)),
            login,
            budget: Mutex::new(budget),
            table: RwLock::default(),
            turn: AtomicUsize::default(),
            is_refreshing: AtomicBool::default(),
            next_refresh: Mutex::default(),
            table_lifetime: Mutex::default(),
            policies: Mutex::default(),
        };
        Client { shared: Arc::new(shared) }
    }

    /// The addresses of all nodes that the client knows now, as `host:port`. Names stay as they were given or advertised.
    pub fn endpoints(&self) -> Vec<String> {
        self.nodes().directory().names().map(ToString::to_string).collect()
    }

    pub(crate) fn login(&self) -> &Login {
        &self.shared.login
    }

    /// The cluster in which this client stays.
    pub fn known_cluster(&self) -> &KnownCluster {
        &self.nodes().known_cluster
    }

    /// Adds the client's token and cluster to a call on one of its own channels ([`Attempt::channel`]), as
    /// [`Attempt::request`] does. Don't use it for other channels: they may lack TLS.
    pub fn add_to(&self, metadata: &mut MetadataMap) {
        self.known_cluster().add_to(metadata);
        self.shared.login.add_to(metadata);
    }

    /// Asks the cluster now which nodes there are and which of them own which partitions.
    ///
    /// There is seldom a need to call this. The client does it by itself when it is first used, every 30
    /// seconds, and when a node's error shows that the layout has changed. Fails if no node answers within
    /// the client's timeout.
    pub async fn refresh(&self) -> Result<(), Error> {
        let refreshed = self.refresh_table(self.settings().timeout).await;
        refreshed.inspect_err(|_| self.postpone_refresh())
    }

    pub(crate) fn streams(&self) -> &Streams {
        &self.nodes().streams
    }

    pub(crate) fn nodes(&self) -> &Arc<Nodes> {
        &self.shared.nodes
    }

    pub(crate) fn policies(&self) -> MutexGuard<'_, Policies> {
        lock(&self.shared.policies)
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.shared.settings
    }

    /// When a stream ends, all requests on it lose their answers. So only those go on it that can be sent again.
    pub(crate) fn may_stream(&self, op: Op) -> bool {
        self.settings().streams && self.settings().retries.attempts > 1 && op != Op::Write
    }

    /// The deadline of a request that begins now. If the request has no timeout of its own, the client's
    /// timeout is used.
    pub(crate) fn deadline(&self, timeout: Option<Duration>) -> Instant {
        Instant::now() + timeout.unwrap_or(self.settings().timeout)
    }

    pub(crate) fn known_endpoints(&self) -> Arc<[Arc<Endpoint>]> {
        self.nodes().usable()
    }

    pub(crate) fn budget(&self) -> MutexGuard<'_, Budget> {
        lock(&self.shared.budget)
    }

    pub(crate) fn table(&self) -> Arc<RoutingTable> {
        self.shared.table.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// How a request of this size is hedged, if at all.
    pub(crate) fn hedging(&self, request_bytes: usize) -> Option<Hedging> {
        self.settings().hedge_after.map(|patience| Hedging::new(patience, request_bytes))
    }

    /// Sends a small request until it is answered, or the error is final, or time, attempts or budget are used up.
    ///
    /// The request goes to a home replica of `key` if there is one, otherwise to any node.
    pub(crate) fn send_request<T, E, F, Fut>(
        &self,
        op: Op,
        key: Option<RoutingKey<'_>>,
        deadline: Instant,
        send: F,
    ) -> impl Future<Output = Result<Answered<T>, Error>>
    where
        T: Send,
        E: Into<StreamError>,
        F: Fn(Attempt) -> Fut + Sync,
        Fut: Future<Output = Result<Response<T>, E>> + Send,
    {
        self.send_hedged(op, key, deadline, self.hedging(0), send)
    }

    /// Does the same as [`Client::send_request`]. Without `hedging`, only one attempt is awaited at a time.
    pub(crate) async fn send_hedged<T, E, F, Fut>(
        &self,
        op: Op,
        key: Option<RoutingKey<'_>>,
        deadline: Instant,
        hedging: Option<Hedging>,
        send: F,
    ) -> Result<Answered<T>, Error>
    where
        T: Send,
        E: Into<StreamError>,
        F: Fn(Attempt) -> Fut + Sync,
        Fut: Future<Output = Result<Response<T>, E>> + Send,
    {
        let slot = AnswerSlot::new();
        let send = |attempt| slot.fill(send(attempt));
        let Answered { attempts, has_doubt, .. } =
            self.boxed_retries(op, key, deadline, hedging, &send).await?;
        Ok(Answered { answer: slot.take(), attempts, has_doubt })
    }

    #[inline(never)]
    fn boxed_retries<'a>(
        &'a self,
        op: Op,
        key: Option<RoutingKey<'a>>,
        deadline: Instant,
        hedging: Option<Hedging>,
        send: SendAttempt<'a>,
    ) -> Boxed<'a, Answered<()>> {
        Box::pin(self.retries(op, key, deadline, hedging, send))
    }

    async fn retries(
        &self,
        op: Op,
        key: Option<RoutingKey<'_>>,
        deadline: Instant,
        hedging: Option<Hedging>,
        send: SendAttempt<'_>,
    ) -> Result<Answered<()>, Error> {
        let time_total = deadline.saturating_duration_since(Instant::now());
        self.budget().earn();
        self.refresh_if_due();
        let turn = self.next_turn();
        let mut tries = Tries::default();
        let mut failed = FailedAttempts::default();
        let mut lost_an_answer = false;
        let mut has_failed_over = false;
        let mut attempts = 0;
        let began = Instant::now();
        let alone_left = || match op {
            Op::NamedWrite => ALONE.saturating_sub(began.elapsed()),
            Op::Read | Op::Write => Duration::ZERO,
        };
        loop {
            let endpoint = self.choose_endpoint(op, key, turn, &tries);
            let sent = Instant::now();
            tries.add(&endpoint);
            attempts += 1;
            let unhedged = attempts;
            let is_alone = op == Op::NamedWrite && attempts == 1;
            let history = History { began, is_alone, is_first: !failed.may_be_applied };
            // The attempt is a large future. It is pinned here, so that it is not copied again.
            let first = pin!(self.attempt(&endpoint, op, deadline, history, send));
            // Only requests for a key are sent twice, because others may be long jobs.
            let is_repeatable =
                key.is_some() && op != Op::Write && attempts < self.settings().retries.attempts;
            let patience =
                hedging.filter(|_| is_repeatable).map(|hedging| hedging.patience.max(alone_left()));
            let second = || {
                if !has_time_for_attempt(deadline.saturating_duration_since(Instant::now()), time_total) {
                    // It is too late for a hedge. With this wait, the request ends before the next decision.
                    return Err(time_total);
                }
                let other = self.choose_endpoint(op, key, turn, &tries);
                let is_large = hedging.is_some_and(|hedging| hedging.is_large);
                self.allow_hedge(
                    &endpoint,
                    &other,
                    sent,
                    time_total,
                    Hedging { patience: patience.unwrap_or_default(), is_large },
                )?;
                tries.add(&other);
                attempts += 1;
                let history = History { began, is_alone: false, is_first: false };
                Ok(async move { self.attempt(&other, op, deadline, history, send).await })
            };
            let Hedged { outcome, other_error, is_first_silent } = hedge(first, patience, second).await;
            if is_first_silent {
                endpoint.note_silence();
                self.nodes().note_trouble(&endpoint);
            }
            let has_doubt = failed.may_be_applied || attempts > unhedged;
            let error = match outcome {
                Ok(answer) => return Ok(Answered { answer, attempts, has_doubt }),
                Err(error) => error,
            };
            if let Some(error) = other_error {
                failed.add(error);
            }
            // A node that can't be reached may come back at another address.
            let is_unreached = error.reached != Reached::Node;
            if is_unreached || error.is_other_cluster() || error.layout_version > self.table().layout_version
            {
                self.refresh_soon();
            }
            let has_untried_endpoint = self.has_untried_endpoint(&tries);
            lost_an_answer |= error.reached == Reached::Connection;
            let request = RequestState {
                op,
                attempts,
                time_left: deadline.saturating_duration_since(Instant::now()),
                time_total,
                has_untried_endpoint,
                lost_an_answer,
                has_failed_over,
                alone_left: alone_left(),
                random: rand::random(),
            };
            let decision = decide(&self.settings().retries, &request, &error);
            has_failed_over |= is_node_gone(&error);
            let code = error.code;
            failed.add(error);
            if !has_untried_endpoint {
                // All endpoints have been tried, so the next attempt begins a new round.
                lost_an_answer = false;
            }
            match decision {
                _ if !has_untried_endpoint && failed.trusts_no_node() => {
                    return Err(failed.into_error(attempts));
                }
                Decision::Again { after, costs } if !costs || self.budget().spend() => {
                    tracing::debug!(node = &*endpoint.address, ?code, "a request is sent again");
                    sleep(after).await;
                }
                _ => return Err(failed.into_error(attempts)),
            }
        }
    }

    pub(crate) fn next_turn(&self) -> usize {
        if self.settings().in_order { 0 } else { self.shared.turn.fetch_add(1, Ordering::Relaxed) }
    }

    /// Sends a request once, to one endpoint.
    pub(crate) async fn attempt(
        &self,
        endpoint: &Arc<Endpoint>,
        op: Op,
        deadline: Instant,
        history: History,
        send: SendAttempt<'_>,
    ) -> Result<(), Error> {
        let mut may_reconnect = true;
        let mut may_log_in_again = true;
        loop {
            let connection =
                endpoint.connection(deadline).await.inspect_err(|_| self.nodes().note_trouble(endpoint))?;
            let mut check = self.check(endpoint, &connection, deadline);
            if let Some(check) = check.take_if(|_| self.could_mix_up_clusters()) {
                match check.await {
                    Ok(()) => {}
                    Err(error) if connection.was_closed(&error) && take(&mut may_reconnect) => continue,
                    Err(error) => {
                        self.note_failure(endpoint, &connection, &error);
                        return Err(error);
                    }
                }
            }
            let time_left = deadline.saturating_duration_since(Instant::now());
            if time_left.is_zero() {
                return Err(Error::not_begun("the deadline passed before the request could be sent"));
            }
            let attempt = Attempt {
                channel: connection.channel.clone(),
                timeout: time_left - (time_left / 4).min(self.settings().answer_margin),
                endpoint: endpoint.clone(),
                connection_number: connection.number,
                history,
                known_cluster: self.known_cluster().clone(),
            };
            let sent = pin!(timeout_at(deadline, send(attempt)));
            // A check that is left runs beside the request. If it fails, the next request makes a new connection.
            let outcome = join(OptionFuture::from(check), sent).await.1;
            let error = match (connection.wrong_port(&endpoint.address), outcome) {
                (Some(error), _) => error,
                (None, Ok(Ok(()))) => {
                    endpoint.note_success();
                    return Ok(());
                }
                (None, Ok(Err(error))) => error.into_error(&endpoint.address, op),
                (None, Err(_)) => Error::no_answer(&endpoint.address, op),
            };
            if self.shared.login.has_newer_token(&error) && take(&mut may_log_in_again) {
                continue;
            }
            if !(connection.was_closed(&error) && take(&mut may_reconnect)) {
                self.note_failure(endpoint, &connection, &error);
                return Err(error);
            }
        }
    }

    fn note_failure(&self, endpoint: &Arc<Endpoint>, connection: &Connection, error: &Error) {
        endpoint.note_failure(connection, error);
        self.nodes().note_trouble(endpoint);
    }

    /// The check that the node behind a connection belongs to the client's cluster, or `None` if it has passed already.
    /// It is boxed, so that it takes no room in the future of each request.
    fn check<'a>(
        &'a self,
        endpoint: &'a Endpoint,
        connection: &'a Connection,
        deadline: Instant,
    ) -> Option<Boxed<'a, ()>> {
        if connection.is_checked() {
            return None;
        }
        Some(Box::pin(connection.check(self.known_cluster(), &endpoint.address, deadline)))
    }

    fn could_mix_up_clusters(&self) -> bool {
        self.known_cluster().id().is_some() || self.known_endpoints().len() > 1
    }

    /// Refreshes the table before its time is over, because an error has shown that it is out of date.
    fn refresh_soon(&self) {
        let mut next_refresh = lock(&self.shared.next_refresh);
        // A refresh that is due soon is left as it is: it was postponed because one is running or has just
        // failed.
        if next_refresh.is_some_and(|at| at > Instant::now() + REFRESH_TIMEOUT) {
            *next_refresh = Some(Instant::now());
        }
        drop(next_refresh);
        self.refresh_if_due();
    }

    fn postpone_refresh(&self) {
        *lock(&self.shared.next_refresh) = Some(Instant::now() + REFRESH_TIMEOUT);
    }

    /// Begins to refresh the table in the background if the table is old enough, and no refresh is running.
    pub(crate) fn refresh_if_due(&self) {
        let is_due = lock(&self.shared.next_refresh).is_none_or(|at| Instant::now() >= at);
        if !is_due || !self.settings().routing || self.shared.is_refreshing.swap(true, Ordering::AcqRel) {
            return;
        }
        let refresh = BackgroundRefresh(self.clone());
        tokio::spawn(async move {
            if refresh.0.refresh_table(REFRESH_TIMEOUT).await.is_err() {
                refresh.0.postpone_refresh();
            }
        });
    }

    /// Fetches a new routing table from one node, and adds the endpoints that the table names.
    async fn refresh_table(&self, timeout: Duration) -> Result<(), Error> {
        // The time of the next refresh is set before the first await. So no request begins a second refresh
        // in the meantime.
        self.postpone_refresh();
        let fetch = |attempt: Attempt| async move {
            let mut cluster = attempt.cluster();
            let status = cluster.status(attempt.request(proto::StatusRequest {})).await?.into_inner();
            let layout = cluster.layout(attempt.request(proto::LayoutRequest {})).await?.into_inner();
            let keyspaces =
                cluster.list_keyspaces(attempt.request(proto::ListKeyspacesRequest {})).await?.into_inner();
            Ok::<_, Status>(Response::new(RoutingTable::new(status, layout, keyspaces)))
        };
        let table = self.send_request(Op::Read, None, Instant::now() + timeout, fetch).await?.answer;
        let members = Vec::from_iter(table.addresses());
        self.nodes().set_members(&members);
        let is_missed =
            |endpoint: &Arc<Endpoint>| endpoint.needs_probe() && endpoint.rank_in(&members).is_some();
        let lifetime = if table.is_complete && !self.known_endpoints().iter().any(is_missed) {
            TABLE_LIFETIME
        } else if *lock(&self.shared.table_lifetime) == TABLE_LIFETIME {
            TABLE_LIFETIME_MIN
        } else {
            // The first table of a new cluster is often incomplete, because the nodes may not have reported
            // their addresses yet.
            (*lock(&self.shared.table_lifetime) * 2).clamp(TABLE_LIFETIME_MIN, INCOMPLETE_TABLE_LIFETIME_MAX)
        };
        *lock(&self.shared.table_lifetime) = lifetime;
        *self.shared.table.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(table);
        *lock(&self.shared.next_refresh) = Some(Instant::now() + lifetime);
        Ok(())
    }
}
