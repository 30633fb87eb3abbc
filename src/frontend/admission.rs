//! Decides which calls of clients are accepted, before their messages are read.
//!
//! An overloaded node mostly refuses calls. A refusal here costs little, because nothing is decoded.
//!
//! Values that a call has found are *unread* until the client has received them.
//!
//! Rules:
//! 1. Over the limit, a call is refused. Its front end answers with [`overloaded`].
//! 2. A client that has fewer calls in progress than its share of the limit is accepted all the same, up to
//!    twice the limit. So a client that floods the node does not shut out the others. A client is a
//!    connection in gRPC, and an IP address in HTTP, where each call in progress has its own connection. A load balancer
//!    can name the addresses of its clients (`src/net/balancer.rs`).
//! 3. A call counts until its client has received the answer or is gone. So do the bytes that the call has
//!    found ([`HeldBytes`]). A client may have a quarter of the node's bytes unread. Over that, its gets,
//!    batches and scans are refused, and what they have already found is refused, too. So a client that does
//!    not read blocks itself and not the others.
//! 4. What a new call will find is estimated from what recent calls of the same kind and client have found.
//!    This number of bytes is reserved until the result is known. One answer is always accepted, however
//!    large it is.
//! 5. When half of the node's bytes are unread, only clients that have less than their share of that half get
//!    more.
//! 6. All session streams of a client count together. What their gets find counts as in rule 3. The bytes of
//!    their requests without an answer have a limit of the same size. The node itself decides about each
//!    request on a stream.
//! 7. A message that is arriving counts from its first byte, with its announced length. One client may have
//!    as many arriving bytes as the node holds in all, and all clients together twice as many. One message is
//!    always accepted.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::{Mutex, MutexGuard};

use crate::api::batch::{ItemDone, ItemOutcome};
use crate::api::{HeldAnswer, HeldBytes, KvHandler, WriteDone};
use crate::security::login::Caller;
use crate::types::error::{Cause, Failure};
use crate::types::limits::RETRY_DELAY;

/// Whose share of the node a call takes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientId {
    Connection(SocketAddr),
    /// All connections from one address, and for the same client if that is a load balancer.
    Machine(IpAddr, Option<IpAddr>),
    /// The replies of Redis that wait for such a machine. They must not keep it from sending.
    Replies(IpAddr, Option<IpAddr>),
    /// Bodies on connections without a valid signature so far, because access keys are no secret.
    Strangers,
}

impl ClientId {
    pub fn of_connection(caller: &Caller) -> ClientId {
        ClientId::Connection(caller.address)
    }

    pub fn of_machine(caller: &Caller) -> ClientId {
        ClientId::Machine(caller.address.ip(), caller.behind_balancer)
    }
}

/// Counts the calls and bytes of each client, and knows the limits.
#[derive(Debug)]
pub struct CallAdmission {
    clients: Mutex<Clients>,
    limit: AtomicUsize,
    /// The most unread bytes (found for the client, but not received by it yet) that one client may have.
    client_bytes: usize,
    refused: AtomicUsize,
}

#[derive(Debug, Default)]
struct Clients {
    by: BTreeMap<ClientId, Client>,
    all: usize,
    /// The number of clients that have a call in progress.
    callers: usize,
    /// The number of bytes that calls have found and the clients have not received yet, for all clients
    /// together.
    bytes: usize,
    /// The number of bytes of all messages that are arriving.
    arriving: usize,
    /// The greatest number of calls in progress at the same time since the last [`CallAdmission::take_most`].
    most: usize,
    /// How many bytes calls of each kind usually find, for calls of any client.
    usual: Usual,
}

/// What one client has in progress, or has not received yet.
#[derive(Debug, Default, Clone, Copy)]
struct Client {
    calls: usize,
    /// The number of session streams that the client has open.
    streams: usize,
    bytes: usize,
    /// The number of bytes of the requests on the client's session streams that have no answer yet.
    asked: usize,
    /// The number of bytes of the client's messages that are arriving.
    arriving: usize,
    /// How many bytes calls of this client usually find.
    usual: Usual,
}

impl Clients {
    /// Adds unread bytes to a client. The client always has an entry at that time, because the entry exists
    /// as long as one of its calls or streams.
    fn add(&mut self, client: ClientId, bytes: usize) {
        self.by.entry(client).or_default().bytes += bytes;
        self.bytes += bytes;
    }

    fn take(&mut self, client: ClientId, bytes: usize) {
        if let Some(client) = self.by.get_mut(&client) {
            client.bytes = client.bytes.saturating_sub(bytes);
            self.bytes = self.bytes.saturating_sub(bytes);
        }
    }

    /// Whether this client may have `bytes` more unread bytes, by the limit for one client (`most`) and the
    /// limit for the node.
    fn has_room(&self, client: &Client, bytes: usize, most: usize) -> bool {
        let mine = client.bytes + bytes;
        let half = most.saturating_mul(2);
        let share = || half / self.by.values().filter(|client| client.bytes > 0).count().max(1);
        client.bytes == 0 || (mine <= most && (self.bytes + bytes <= half || mine <= share()))
    }
}

/// The kinds of calls whose answers may be large.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reads {
    /// A get.
    Get,
    /// A batch, which may contain gets.
    Batch,
    /// A scan. What it finds is counted page by page.
    Scan,
}

/// How many bytes a call of each kind usually finds. The estimate rises at once to the size of a larger
/// answer, and falls slowly after that.
#[derive(Debug, Default, Clone, Copy)]
struct Usual([usize; 3]);

impl Usual {
    fn of(&self, reads: Option<Reads>) -> usize {
        reads.map_or(0, |reads| self.0[reads as usize])
    }

    fn learn(&mut self, reads: Reads, found: usize) {
        let usual = &mut self.0[reads as usize];
        *usual = found.max(*usual - usual.div_ceil(16));
    }
}

/// A call or a session stream that was accepted. The call is counted until this object is dropped. The
/// handler of the call finds the object in the extensions of the request.
#[derive(Debug)]
pub struct AdmittedCall {
    call_admission: Arc<CallAdmission>,
    client: ClientId,
    is_stream: bool,
    reads: Option<Reads>,
    /// The number of bytes that are reserved for what the call will find.
    expected: AtomicUsize,
}

impl AdmittedCall {
    /// Counts what the call has found as unread bytes of its client, until the result is dropped. Returns
    /// `None` if the client has too many unread bytes. In both cases the bytes that were reserved for the
    /// call are free again.
    pub fn hold(self: &Arc<Self>, bytes: usize) -> Option<ClientBytes> {
        let mut clients = self.call_admission.clients.lock();
        let expected = self.expected.swap(0, Ordering::Relaxed);
        clients.take(self.client, expected);
        if let Some(reads) = self.reads {
            clients.usual.learn(reads, bytes);
            clients.by.entry(self.client).or_default().usual.learn(reads, bytes);
        }
        self.count(clients, bytes)
    }

    /// Reserves bytes for what a get on a session stream will find.
    pub fn expect(self: &Arc<Self>) -> Option<ClientBytes> {
        let clients = self.call_admission.clients.lock();
        let expected = clients.by.get(&self.client).map_or(0, |mine| mine.usual.of(self.reads));
        self.count(clients, expected)
    }

    fn count(self: &Arc<Self>, mut clients: MutexGuard<'_, Clients>, bytes: usize) -> Option<ClientBytes> {
        let mine = clients.by.get(&self.client).copied().unwrap_or_default();
        if bytes > 0 && !clients.has_room(&mine, bytes, self.call_admission.client_bytes) {
            drop(clients);
            self.call_admission.refused.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        clients.add(self.client, bytes);
        Some(ClientBytes { call: self.clone(), bytes, are: Are::Found })
    }

    /// Counts the bytes of a request on a stream until the request has its answer. Returns `None` if the
    /// streams of the client have too many such bytes. One request is always accepted.
    pub fn ask(self: &Arc<Self>, bytes: usize) -> Option<ClientBytes> {
        let mut clients = self.call_admission.clients.lock();
        let mine = clients.by.entry(self.client).or_default();
        if mine.asked > 0 && mine.asked + bytes > self.call_admission.client_bytes {
            return None;
        }
        mine.asked += bytes;
        Some(ClientBytes { call: self.clone(), bytes, are: Are::Asked })
    }

    /// Counts an announced message until it has arrived. Returns `None` if too many bytes are arriving.
    pub fn arrive(self: &Arc<Self>, bytes: usize) -> Option<ClientBytes> {
        let most = self.call_admission.client_bytes.saturating_mul(4);
        let mut clients = self.call_admission.clients.lock();
        let all = clients.arriving;
        let mine = clients.by.entry(self.client).or_default();
        let is_over = mine.arriving + bytes > most || all + bytes > most.saturating_mul(2);
        if mine.arriving > 0 && is_over {
            drop(clients);
            self.call_admission.refused.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        mine.arriving += bytes;
        clients.arriving += bytes;
        Some(ClientBytes { call: self.clone(), bytes, are: Are::Arriving })
    }

    /// The most unread bytes that the client of this call may have.
    pub fn client_bytes(&self) -> usize {
        self.call_admission.client_bytes
    }
}

impl Drop for AdmittedCall {
    fn drop(&mut self) {
        let mut clients = self.call_admission.clients.lock();
        clients.take(self.client, self.expected.load(Ordering::Relaxed));
        let Some(client) = clients.by.get_mut(&self.client) else { return };
        client.calls -= usize::from(!self.is_stream);
        client.streams -= usize::from(self.is_stream);
        let calls = client.calls;
        let is_gone = client.calls + client.streams == 0;
        if !self.is_stream {
            clients.all = clients.all.saturating_sub(1);
            clients.callers -= usize::from(calls == 0);
        }
        if is_gone {
            clients.by.remove(&self.client);
        }
    }
}

/// Bytes that are counted for a client until this object is dropped. The call that they belong to is counted
/// until then too.
#[derive(Debug)]
pub struct ClientBytes {
    call: Arc<AdmittedCall>,
    bytes: usize,
    are: Are,
}

/// What the bytes belong to.
#[derive(Debug, Clone, Copy)]
enum Are {
    /// The bytes belong to an answer.
    Found,
    /// The bytes belong to a request on a session stream.
    Asked,
    /// The bytes belong to a message that is arriving.
    Arriving,
}

impl Drop for ClientBytes {
    fn drop(&mut self) {
        let mut clients = self.call.call_admission.clients.lock();
        let Some(client) = clients.by.get_mut(&self.call.client) else { return };
        match self.are {
            Are::Found => clients.take(self.call.client, self.bytes),
            Are::Asked => client.asked = client.asked.saturating_sub(self.bytes),
            Are::Arriving => {
                client.arriving = client.arriving.saturating_sub(self.bytes);
                clients.arriving = clients.arriving.saturating_sub(self.bytes);
            }
        }
    }
}

impl CallAdmission {
    /// Makes an admission that accepts `limit` calls at a time. `bytes` is how many bytes the node may hold
    /// for all clients.
    pub fn new(limit: usize, bytes: usize) -> CallAdmission {
        CallAdmission {
            clients: Mutex::default(),
            limit: AtomicUsize::new(limit),
            client_bytes: bytes / 4,
            refused: AtomicUsize::new(0),
        }
    }

    /// Sets how many calls are accepted at a time.
    pub fn set_limit(&self, limit: usize) {
        self.limit.store(limit, Ordering::Relaxed);
    }

    /// The number of calls that were refused since this function was last called.
    pub fn take_refused(&self) -> usize {
        self.refused.swap(0, Ordering::Relaxed)
    }

    /// The greatest number of calls in progress at the same time since this function was last called.
    pub fn take_most(&self) -> usize {
        let mut clients = self.clients.lock();
        let now = clients.all;
        std::mem::replace(&mut clients.most, now)
    }

    /// Accepts a session stream, and begins to count for it.
    pub fn enter_stream(self: &Arc<Self>, client: ClientId) -> Arc<AdmittedCall> {
        let mut clients = self.clients.lock();
        let usual = clients.usual;
        clients.by.entry(client).or_insert_with(|| Client { usual, ..Client::default() }).streams += 1;
        let call_admission = self.clone();
        let expected = AtomicUsize::new(0);
        Arc::new(AdmittedCall { call_admission, client, is_stream: true, reads: Some(Reads::Get), expected })
    }

    /// Decides whether a call is accepted. If its answer may be large, `reads` is the kind of the call.
    pub fn enter(self: &Arc<Self>, client: ClientId, reads: Option<Reads>) -> Option<Arc<AdmittedCall>> {
        let limit = self.limit.load(Ordering::Relaxed);
        let mut clients = self.clients.lock();
        let usual = clients.usual;
        let new = || Client { usual, ..Client::default() };
        let mine = clients.by.get(&client).copied().unwrap_or_else(new);
        let others = clients.callers - usize::from(mine.calls > 0);
        let expected = mine.usual.of(reads);
        let is_slow = reads.is_some() && !clients.has_room(&mine, expected, self.client_bytes);
        let share = (limit / (others + 1)).max(1);
        let is_full = clients.all >= limit && (mine.calls >= share || clients.all >= limit.saturating_mul(2));
        if is_full || is_slow {
            drop(clients);
            self.refused.fetch_add(1, Ordering::Relaxed);
            return None;
        }
        clients.all += 1;
        clients.callers += usize::from(mine.calls == 0);
        clients.most = clients.most.max(clients.all);
        clients.by.entry(client).or_insert_with(new).calls += 1;
        clients.add(client, expected);
        let call_admission = self.clone();
        let expected = AtomicUsize::new(expected);
        Some(Arc::new(AdmittedCall { call_admission, client, is_stream: false, reads, expected }))
    }
}

/// The error for a call that was not accepted.
pub fn overloaded() -> Failure {
    Failure::early(Cause::Overloaded(RETRY_DELAY))
}

/// Counts bytes that a call has found as unread: for the node, and also for the client if it is known.
pub fn hold<H: KvHandler + ?Sized>(
    node: &H,
    call: Option<&Arc<AdmittedCall>>,
    bytes: usize,
) -> Result<HeldBytes, Failure> {
    Ok(HeldBytes { guard: Arc::new(hold_parts(node, call, bytes)?) })
}

/// The bytes of an answer, as they count for the node and for the client.
pub type HeldParts = (HeldAnswer, Option<ClientBytes>);

/// Does the same as [`hold`] for a caller that need not clone the result, and so saves an allocation.
pub fn hold_parts<H: KvHandler + ?Sized>(
    node: &H,
    call: Option<&Arc<AdmittedCall>>,
    bytes: usize,
) -> Result<HeldParts, Failure> {
    let own = match call {
        Some(call) => Some(call.hold(bytes).ok_or_else(overloaded)?),
        None => None,
    };
    Ok((node.hold(bytes, false)?, own))
}

/// Counts the value in the answer to a conditional write. Of the writes that took effect, only a get and touch has one, and so can
/// fail for lack of room. Its failure must not say "not applied".
pub fn hold_written<H: KvHandler + ?Sized>(
    node: &H,
    call: &Arc<AdmittedCall>,
    done: &WriteDone,
) -> Result<Option<HeldBytes>, Failure> {
    let is_applied = done.conditional.as_ref().is_some_and(|done| done.applied);
    let held = (done.bytes() > 0).then(|| hold(node, Some(call), done.bytes())).transpose();
    held.map_err(|failure| if is_applied { failure.in_doubt() } else { failure })
}

/// Counts what a batch has found. If that is too much, its writes still succeed. Its gets and failed conditions get an error, and
/// the client can repeat them.
pub fn hold_batch<H: KvHandler + ?Sized>(
    node: &H,
    call: &Arc<AdmittedCall>,
    outcomes: &mut [ItemOutcome],
) -> Result<HeldBytes, Failure> {
    hold(node, Some(call), outcomes.iter().flatten().map(ItemDone::bytes).sum()).or_else(|failure| {
        let has_read = |done: &ItemDone| matches!(done, ItemDone::Get(_)) || done.bytes() > 0;
        let found = outcomes.iter_mut().filter(|outcome| outcome.as_ref().is_ok_and(has_read));
        found.for_each(|outcome| *outcome = Err(failure.clone()));
        hold(node, None, 0)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GET: Option<Reads> = Some(Reads::Get);

    fn client(number: u16) -> ClientId {
        ClientId::of_connection(&Caller::plain(([127, 0, 0, 1], number).into()))
    }

    #[test]
    fn clients_behind_a_balancer_stay_apart_and_no_other_machine_can_pose_as_them() {
        let id = |machine: u8, port: u16, named: u8| {
            let behind_balancer = Some([10, 0, 1, named].into());
            ClientId::of_machine(&Caller {
                behind_balancer,
                ..Caller::plain(([10, 0, 0, machine], port).into())
            })
        };
        assert_eq!(id(1, 5_000, 7), id(1, 5_001, 7));
        assert_ne!(id(1, 5_000, 7), id(1, 5_001, 8));
        assert_ne!(id(1, 5_000, 7), id(2, 5_000, 7));
    }

    #[test]
    fn one_client_takes_all_there_is_and_leaves_a_share_to_others() {
        let call_admission = Arc::new(CallAdmission::new(8, 100));
        let mut flood: Vec<_> = (0..100).map_while(|_| call_admission.enter(client(1), GET)).collect();
        assert_eq!(flood.len(), 8);
        let others: Vec<_> = (0..100).map_while(|_| call_admission.enter(client(2), GET)).collect();
        assert_eq!(others.len(), 4, "half of the limit");
        // The client that floods the node gets no more calls accepted until it has fewer than its share.
        flood.truncate(5);
        assert!(call_admission.enter(client(1), GET).is_none());
        flood.truncate(3);
        flood.extend(call_admission.enter(client(1), GET));
        assert_eq!(flood.len(), 4);
        // However many clients there are, never more than twice the limit of calls is in progress.
        let many: Vec<_> =
            (10..1_000).filter_map(|number| call_admission.enter(client(number), GET)).collect();
        assert_eq!(many.len(), 8);
        assert_eq!(
            (call_admission.take_refused() > 900, call_admission.take_refused(), call_admission.take_most()),
            (true, 0, 16)
        );
        drop((flood, others, many));
        assert_eq!(call_admission.clients.lock().all, 0);
        assert!(call_admission.clients.lock().by.is_empty());
        call_admission.take_most();
        assert_eq!(call_admission.take_most(), 0);
    }

    #[test]
    fn a_client_that_does_not_read_is_refused_and_others_are_not() {
        for reads in [Reads::Get, Reads::Batch, Reads::Scan] {
            let call_admission = Arc::new(CallAdmission::new(1_000, 400));
            let first = call_admission.enter(client(9), Some(reads)).expect("nothing is there");
            drop(first.hold(30).expect("there is room"));
            drop(first);
            let slow: Vec<_> = (0..100).map_while(|_| call_admission.enter(client(1), Some(reads))).collect();
            assert_eq!(slow.len(), 3, "a quarter of the bytes");
            let held: Vec<_> = slow.iter().map(|call| call.hold(30).expect("as expected")).collect();
            assert!(call_admission.enter(client(1), Some(reads)).is_none(), "found, and not taken");
            assert!(call_admission.enter(client(1), None).is_some(), "a put has no answer to speak of");
            assert!(call_admission.enter(client(2), Some(reads)).is_some(), "another client");
            drop(held);
            assert!(call_admission.enter(client(1), Some(reads)).is_some());
            drop(slow);
            assert!(call_admission.clients.lock().by.is_empty());
        }
    }

    #[test]
    fn what_is_found_counts_even_if_nobody_expected_it() {
        let call_admission = Arc::new(CallAdmission::new(1_000, 400));
        let calls: Vec<_> = (0..10).map_while(|_| call_admission.enter(client(1), GET)).collect();
        assert_eq!(calls.len(), 10, "nothing is known yet");
        let large = calls[0].hold(500).expect("one large answer is always let in");
        assert!(calls[1].hold(1).is_none() && calls[2].hold(0).is_some());
        drop(large);
        let held: Vec<_> = calls.iter().map_while(|call| call.hold(40)).collect();
        assert_eq!(held.len(), 2);
        // The bytes of each page of a scan are counted like the answer of a call.
        let scan = call_admission.enter(client(2), Some(Reads::Scan)).expect("another client");
        let pages: Vec<_> = (0..10).map_while(|_| scan.hold(40)).collect();
        assert_eq!(pages.len(), 2);
        drop((calls, scan));
        assert_eq!(call_admission.clients.lock().by.len(), 2, "what is not taken is still counted");
        drop((held, pages));
        assert!(call_admission.clients.lock().by.is_empty());
    }

    #[test]
    fn what_others_find_is_no_guide_for_a_client_that_is_known() {
        let call_admission = Arc::new(CallAdmission::new(1_000, 400));
        let small = call_admission.enter(client(1), GET).expect("nothing is there");
        let _held = small.hold(1);
        let large = call_admission.enter(client(2), GET).expect("nothing is there");
        drop(large.hold(90));
        let mine: Vec<_> = (0..50).map_while(|_| call_admission.enter(client(1), GET)).collect();
        assert_eq!(mine.len(), 50);
    }

    #[test]
    fn all_streams_of_a_client_count_together() {
        let call_admission = Arc::new(CallAdmission::new(1, 400));
        let streams = [call_admission.enter_stream(client(1)), call_admission.enter_stream(client(1))];
        let found: Vec<_> = (0..10).map_while(|n| streams[n % 2].hold(30)).collect();
        assert_eq!(found.len(), 3, "a quarter of the bytes");
        assert!(call_admission.enter(client(1), None).is_some(), "a stream is no call under way");
        // Requests without an answer count separately, and one is always accepted.
        let large = streams[0].ask(1_000).expect("the first");
        assert!(streams[1].ask(1).is_none());
        drop(large);
        let asked: Vec<_> = (0..10).map_while(|n| streams[n % 2].ask(40)).collect();
        assert_eq!(asked.len(), 2);
        drop(streams);
        assert_eq!(call_admission.clients.lock().by.len(), 1, "what is not taken is still counted");
        drop((found, asked));
        assert!(call_admission.clients.lock().by.is_empty());
        assert_eq!(call_admission.clients.lock().bytes, 0);
    }

    #[test]
    fn messages_on_their_way_are_bounded() {
        let call_admission = Arc::new(CallAdmission::new(100, 400));
        let call = |number: u16| call_admission.enter_stream(client(number));
        let one = call(1);
        let large = one.arrive(10_000).expect("one is always let in");
        assert!(one.arrive(1).is_none());
        drop(large);
        let of_one: Vec<_> = (0..100).map_while(|_| one.arrive(100)).collect();
        assert_eq!(of_one.len(), 4, "as much as the node holds");
        let others = (2..6).map(|n| (0..100).map_while(|_| call(n).arrive(100)).collect::<Vec<_>>());
        let others: Vec<_> = others.collect();
        assert_eq!(others.iter().map(Vec::len).collect::<Vec<_>>(), [4, 1, 1, 1]);
        drop((one, of_one, others));
        let clients = call_admission.clients.lock();
        assert_eq!((clients.by.len(), clients.arriving), (0, 0));
    }

    #[test]
    fn many_clients_that_do_not_read_leave_room() {
        let call_admission = Arc::new(CallAdmission::new(1_000, 4_000));
        let mut held = Vec::new();
        for number in 0..8 {
            let stream = call_admission.enter_stream(client(number));
            let found: Vec<_> = std::iter::from_fn(|| stream.hold(10)).collect();
            held.push(found.len());
            std::mem::forget(found);
        }
        // The first two clients have a quarter of the node's bytes each. The others have their share of the
        // remaining half.
        assert_eq!(held, [100, 100, 66, 50, 40, 33, 28, 25]);
    }
}
