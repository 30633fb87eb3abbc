//! Tests of the client port (`http2.rs`), over a connection in memory.

use h2::client::{ResponseFuture, SendRequest};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::watch;
use tower::service_fn;

use super::*;
use crate::proto;
use crate::ring::access::Right;
use crate::security::login::{Credential, Mode};
use crate::types::limits::LOGIN_WITHIN;

const ALIVE: KeepAlive = KeepAlive { interval: Duration::from_secs(10), timeout: Duration::from_secs(10) };

/// Serves one client with a test service that sends back what it receives. The service answers only while
/// `gate` is open, and counts its calls in progress in `begun`.
async fn start(limit: usize) -> (SendRequest<Bytes>, watch::Sender<bool>, watch::Sender<usize>) {
    let (here, gate, begun) = start_raw(limit, 1 << 16);
    let (client, connection) = h2::client::handshake(here).await.expect("a connection");
    tokio::spawn(connection);
    (client.ready().await.expect("it takes calls"), gate, begun)
}

/// Starts the same server as [`start`], and returns the client's end of a new connection. A write to that connection waits while
/// `unread_bytes` were written and not read yet.
fn start_raw(limit: usize, unread_bytes: usize) -> (DuplexStream, watch::Sender<bool>, watch::Sender<usize>) {
    start_guarded(limit, unread_bytes, Guard::open(), Credential::None)
}

fn start_guarded(
    limit: usize,
    unread_bytes: usize,
    guard: Guard,
    credential: Credential,
) -> (DuplexStream, watch::Sender<bool>, watch::Sender<usize>) {
    let gate = watch::Sender::new(false);
    let begun = watch::Sender::new(0_usize);
    let (here, there) = tokio::io::duplex(unread_bytes);
    let peer = ([127, 0, 0, 1], 1).into();
    let mut connection = Connection::new(there, peer);
    connection.caller.credential = credential;
    let opened = gate.clone();
    let count = begun.clone();
    let echo = service_fn(move |request: Request<Body>| {
        let mut open = opened.subscribe();
        let count = count.clone();
        async move {
            count.send_modify(|count| *count += 1);
            let _gone = Gone(count);
            open.wait_for(|open| *open).await.expect("it lives");
            Ok::<_, Infallible>(Response::new(request.into_body()))
        }
    });
    let call_admission = Arc::new(CallAdmission::new(limit, 1 << 20));
    let direct = Direct { gate: gate.clone(), begun: begun.clone() };
    let services = Services { all: echo, direct, check: Box::new(|_| Ok(())), guard: Arc::new(guard) };
    tokio::spawn(serve(tokio_stream::iter([connection]), services, call_admission, ALIVE, GoAway::default()));
    (here, gate, begun)
}

/// Answers a direct get with its key as the context, and refuses other direct calls. It waits and counts like the test service.
struct Direct {
    gate: watch::Sender<bool>,
    begun: watch::Sender<usize>,
}

impl DirectCalls for Direct {
    async fn run(&self, _: &Call, call: DirectCall) -> Result<DirectAnswer, Status> {
        self.begun.send_modify(|count| *count += 1);
        let _gone = Gone(self.begun.clone());
        self.gate.subscribe().wait_for(|open| *open).await.expect("it lives");
        let DirectCall::Get(get) = call else { return Err(Status::not_found("not a get")) };
        DirectAnswer::new(&proto::GetResponse { context: get.key, ..Default::default() }, None)
    }
}

fn post(method: &str) -> tonic::codegen::http::request::Builder {
    Request::post(format!("http://node/quoral.v1.Kv/{method}")).header("content-type", "application/grpc")
}

/// A message as the body of a call.
fn body_of(message: &impl prost::Message) -> Bytes {
    DirectAnswer::new(message, None).expect("it is small").body
}

struct Gone(watch::Sender<usize>);

impl Drop for Gone {
    fn drop(&mut self) {
        self.0.send_modify(|count| *count -= 1);
    }
}

async fn call(client: &SendRequest<Bytes>, sent: Bytes) -> (ResponseFuture, SendStream<Bytes>) {
    let request = post("Get").body(()).expect("well-formed");
    let mut client = client.clone().ready().await.expect("it takes calls");
    let (response, mut stream) = client.send_request(request, false).expect("it is open");
    stream.send_data(sent, true).expect("it is open");
    (response, stream)
}

fn code(response: &Response<RecvStream>) -> Option<&[u8]> {
    response.headers().get("grpc-status").map(|value| value.as_bytes())
}

#[tokio::test]
async fn what_is_past_the_limit_is_refused_while_the_rest_waits() {
    let (client, gate, begun) = start(3).await;
    let mut under_way = Vec::new();
    for _ in 0..3 {
        under_way.push(call(&client, Bytes::from_static(b"value")).await.0);
    }
    begun.subscribe().wait_for(|begun| *begun == 3).await.expect("it lives");
    for _ in 0..100 {
        let (response, _) = call(&client, Bytes::from_static(b"value")).await;
        let response = response.await.expect("an answer");
        assert_eq!(code(&response), Some(&b"8"[..]), "{response:?}");
        assert!(response.headers().contains_key("grpc-status-details-bin"), "a retry delay");
        assert!(response.body().is_end_stream());
    }
    assert_eq!(*begun.borrow(), 3, "none of those came so far");
    gate.send_replace(true);
    for response in under_way {
        let mut body = response.await.expect("an answer").into_body();
        assert_eq!(body.data().await.expect("a body").expect("no end"), "value");
    }
    // The earlier calls have ended, so new calls are accepted again.
    let (response, _) = call(&client, Bytes::new()).await;
    assert_eq!(code(&response.await.expect("an answer")), None);
}

#[tokio::test]
async fn a_call_that_is_taken_back_ends() {
    for sent in [Bytes::new(), body_of(&proto::GetRequest::default())] {
        let (client, _gate, begun) = start(1).await;
        let (response, mut stream) = call(&client, sent).await;
        begun.subscribe().wait_for(|begun| *begun == 1).await.expect("it lives");
        stream.send_reset(Reason::CANCEL);
        drop(response);
        begun.subscribe().wait_for(|begun| *begun == 0).await.expect("it lives");
    }
}

/// Sends a call in these pieces. Returns the body of the answer, and the gRPC status if there is one.
async fn exchange(
    client: &SendRequest<Bytes>,
    method: &str,
    pieces: &[&[u8]],
) -> (Bytes, Option<tonic::Code>) {
    let request = post(method).body(()).expect("well-formed");
    let mut client = client.clone().ready().await.expect("it takes calls");
    let (response, mut stream) = client.send_request(request, false).expect("it is open");
    for (number, piece) in pieces.iter().enumerate() {
        // With paused time this ends when the node has handled everything that was sent so far.
        tokio::time::sleep(Duration::from_millis(1)).await;
        stream.send_data(Bytes::copy_from_slice(piece), number + 1 == pieces.len()).expect("it is open");
    }
    let (head, mut body) = response.await.expect("an answer").into_parts();
    let mut all = Vec::new();
    while let Some(data) = body.data().await {
        let data = data.expect("no error");
        body.flow_control().release_capacity(data.len()).expect("as much as came");
        all.extend(data);
    }
    let last = body.trailers().await.expect("no error").unwrap_or(head.headers);
    (all.into(), Status::from_header_map(&last).map(|status| status.code()))
}

#[tokio::test(start_paused = true)]
async fn a_whole_message_is_answered_directly_and_all_others_reach_the_service_unchanged() {
    let (client, gate, _) = start(10).await;
    gate.send_replace(true);
    let get = body_of(&proto::GetRequest { key: "key".into(), ..Default::default() });
    let found = body_of(&proto::GetResponse { context: "key".into(), ..Default::default() });
    for pieces in [&[&get[..]][..], &[&get, &[]]] {
        assert_eq!(exchange(&client, "Get", pieces).await, (found.clone(), Some(tonic::Code::Ok)));
    }
    let delete = body_of(&proto::DeleteRequest::default());
    assert_eq!(exchange(&client, "Delete", &[&delete]).await, (Bytes::new(), Some(tonic::Code::NotFound)));
    for pieces in [&[&get[..6]][..], &[&get[..2], &get[2..6], &get[6..]], &[&get, &get[..2]]] {
        assert_eq!(exchange(&client, "Get", pieces).await, (pieces.concat().into(), None));
    }
    assert_eq!(exchange(&client, "Session", &[&get, &get]).await, (get.repeat(2).into(), None));
}

#[tokio::test(start_paused = true)]
async fn a_request_that_is_no_grpc_call_has_time_to_send_its_body() {
    let (mut client, _gate, _) = start(1).await;
    let request = Request::post("http://node/").body(()).expect("well-formed");
    let (response, mut stream) = client.send_request(request, false).expect("it is open");
    let began = Instant::now();
    assert_eq!(response.await.expect("an answer").status(), 415);
    assert_eq!(began.elapsed(), Duration::ZERO);
    let _ = poll_fn(|cx| stream.poll_reset(cx)).await;
    assert_eq!(began.elapsed(), REFUSED_FOR);
}

/// Together these calls are larger than the flow-control window of the connection. So the last ones arrive only if the node
/// lets the client send more while the first ones wait.
#[tokio::test(start_paused = true)]
async fn direct_calls_that_wait_do_not_block_their_connection() {
    let calls = CONNECTION_WINDOW as usize / 16_000 + 10;
    let (client, _gate, begun) = start(calls).await;
    let get = body_of(&proto::GetRequest { key: vec![7; 16_000].into(), ..Default::default() });
    let mut waiting = Vec::new();
    for count in 1..=calls {
        waiting.push(call(&client, get.clone()).await);
        let mut begun = begun.subscribe();
        let has_begun = tokio::time::timeout(TIMEOUT_MAX, begun.wait_for(|begun| *begun == count)).await;
        assert!(has_begun.is_ok(), "call {count}");
    }
}

#[tokio::test]
async fn an_answer_larger_than_its_window_comes_whole() {
    let (client, gate, _) = start(1).await;
    gate.send_replace(true);
    let sent = Bytes::from(vec![7; 1_000_000]);
    let request = post("Get").body(()).expect("well-formed");
    let mut client = client.ready().await.expect("it takes calls");
    let (response, mut stream) = client.send_request(request, false).expect("it is open");
    let body = async {
        send_data(sent.clone(), &mut stream).await.expect("it takes it");
        stream.send_data(Bytes::new(), true).expect("it is open");
    };
    let answer = async {
        let mut body = response.await.expect("an answer").into_body();
        let mut taken = 0;
        while let Some(data) = body.data().await {
            let data = data.expect("no end");
            body.flow_control().release_capacity(data.len()).expect("as much as came");
            taken += data.len();
        }
        taken
    };
    assert_eq!(tokio::join!(body, answer).1, sent.len());
}

#[tokio::test(start_paused = true)]
async fn an_answer_that_fills_its_window_exactly_ends_well() {
    let (client, gate, _) = start(1).await;
    gate.send_replace(true);
    let window = 65_535;
    let (response, _sent) = call(&client, Bytes::from(vec![7; window])).await;
    let mut body = response.await.expect("an answer").into_body();
    let mut taken = 0;
    while let Some(data) = body.data().await {
        taken += data.expect("it is not given up").len();
    }
    assert_eq!(taken, window);
}

#[tokio::test(start_paused = true)]
async fn what_is_not_taken_for_long_is_given_up() {
    // The second size is below `PIECE_BYTES`. The timeout must also work for an answer that is passed to h2 in one step.
    for bytes in [1 << 20, 100_000] {
        is_given_up(bytes).await;
    }
}

async fn is_given_up(bytes: usize) {
    let (client, gate, begun) = start(3).await;
    gate.send_replace(true);
    let began = Instant::now();
    // The service sends the value back, and the client reads only as much as its window allows.
    let (response, _sent) = call(&client, Bytes::from(vec![7; bytes])).await;
    let mut body = response.await.expect("an answer").into_body();
    let mut taken = 0;
    let error = loop {
        match body.data().await.expect("it does not end well") {
            Ok(data) => taken += data.len(),
            Err(error) => break error,
        }
    };
    assert_eq!((error.reason(), error.is_remote()), (Some(Reason::CANCEL), true), "{error}");
    assert!(taken > 0 && began.elapsed() >= TAKEN_WITHIN, "{taken} after {:?}", began.elapsed());
    begun.subscribe().wait_for(|begun| *begun == 0).await.expect("nothing is left of it");
}

#[tokio::test(start_paused = true)]
async fn only_a_caller_that_may_be_a_mirror_has_minutes_to_send_records() {
    for (rights, ends) in [(vec![Right::Monitor], MESSAGE_AGE_MAX), (Vec::new(), TIMEOUT_MAX)] {
        let mut map = crate::ring::samples::map(1);
        Arc::make_mut(&mut map.access).users.insert("ann".into(), rights.into_iter().collect());
        let guard = Guard::of(Mode::Required, watch::channel(Arc::new(map)).1);
        let (here, _gate, _begun) = start_guarded(1, 1 << 16, guard, Credential::Certificate("ann".into()));
        let (mut client, connection) = h2::client::handshake(here).await.expect("a connection");
        tokio::spawn(connection);
        let request = post("Put").uri(format!("http://node{SITE_IMPORT}")).body(()).expect("well-formed");
        let began = Instant::now();
        let (response, _open) = client.send_request(request, false).expect("it is open");
        assert_eq!(code(&response.await.expect("an answer")), Some(&b"4"[..]));
        assert!(began.elapsed().abs_diff(ends) < Duration::from_secs(1), "{:?}", began.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_whose_message_does_not_come_ends_at_its_time() {
    let (client, _gate, begun) = start(1).await;
    let whole = body_of(&proto::PutRequest::default());
    let half_second = Duration::from_millis(500);
    for (timeout, sent, ends) in [
        (Some("500m"), None, half_second),
        (None, None, TIMEOUT_MAX),
        (Some("500m"), Some(whole.slice(..2)), half_second),
        (Some("500m"), Some(whole), half_second),
    ] {
        let mut request = post("Put");
        if let Some(timeout) = timeout {
            request = request.header("grpc-timeout", timeout);
        }
        let mut client = client.clone().ready().await.expect("it takes calls");
        let began = Instant::now();
        let request = request.body(()).expect("well-formed");
        let (response, mut open) = client.send_request(request, false).expect("it is open");
        if let Some(sent) = sent {
            // The time is paused, so this takes no real time. Data that comes late must not extend the time of the call.
            tokio::time::sleep(half_second / 2).await;
            open.send_data(sent, false).expect("it is open");
        }
        let response = response.await.expect("an answer");
        assert_eq!(code(&response), Some(&b"4"[..]), "{response:?}");
        let took = began.elapsed();
        assert!(took <= ends && took + Duration::from_millis(100) >= ends, "{took:?} of {ends:?}");
        begun.subscribe().wait_for(|begun| *begun == 0).await.expect("nothing is left of it");
    }
}

#[tokio::test]
async fn messages_that_do_not_end_are_bounded() {
    let (client, gate, _) = start(100).await;
    gate.send_replace(true);
    // The node accepts 1 MiB of arriving messages, and each message announces half of that.
    let begin = || async {
        let request = post("Put").body(()).expect("well-formed");
        let mut client = client.clone().ready().await.expect("it takes calls");
        let (response, mut stream) = client.send_request(request, false).expect("it is open");
        let mut begun = vec![0];
        begun.extend((1_u32 << 19).to_be_bytes());
        begun.push(7);
        stream.send_data(begun.into(), false).expect("it is open");
        // The test service sends back what it receives.
        let first = match response.await {
            Ok(response) => response.into_body().data().await,
            Err(_) => None,
        };
        (matches!(first, Some(Ok(_))), stream)
    };
    let [first, second] = [begin().await, begin().await];
    assert!(first.0 && second.0, "as much as the node holds");
    let third = begin().await;
    assert!(!third.0, "one too many");
    drop((second, third));
    assert!(begin().await.0, "there is room again");
    drop(first);
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_says_nothing_is_closed() {
    let (mut here, _gate, _begun) = start_raw(1, 1 << 16);
    let began = Instant::now();
    let mut said = Vec::new();
    here.read_to_end(&mut said).await.expect("it is closed");
    assert_eq!(began.elapsed(), LOGIN_WITHIN);
}

/// Encodes an HTTP/2 frame.
fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).expect("short").to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

/// The frame that begins a call. Calls are counted from 0.
fn begin_frame(call: u32) -> Vec<u8> {
    let headers = [&[0x83, 0x86, 0x04, 17][..], b"/quoral.v1.Kv/Put", &[0x01, 4], b"node"];
    let content_type = [&[0x0f, 0x10, 16][..], b"application/grpc"];
    frame(1, 4, 2 * call + 1, &[headers.concat(), content_type.concat()].concat())
}

/// Acts as an HTTP/2 client: sends the greeting, then the bytes of `writes`, and then a ping. Returns the type of each frame that
/// the server sends, until the server answers the ping or closes the connection.
async fn answers_to(connection: DuplexStream, writes: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    let (mut read, mut write) = tokio::io::split(connection);
    let reader = tokio::spawn(async move {
        let mut kinds = Vec::new();
        loop {
            let mut head = [0; 9];
            if read.read_exact(&mut head).await.is_err() {
                return kinds;
            }
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            read.read_exact(&mut payload).await.expect("whole frames");
            kinds.push(head[3]);
            if head[3] == 6 && head[4] == 1 {
                return kinds;
            }
        }
    });
    let beginning = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(4, 0, 0, &[])];
    for bytes in beginning.into_iter().chain(writes).chain([frame(6, 0, 0, &[7; 8])]) {
        write.write_all(&bytes).await.expect("open");
    }
    reader.await.expect("no panic")
}

/// A client cancels all its calls to a slow node when other nodes have answered them. The node may then read a call and its
/// cancellation together.
#[tokio::test]
async fn a_client_may_cancel_all_its_calls_before_the_node_has_read_them() {
    let cancelled = |call| [begin_frame(call), frame(3, 0, 2 * call + 1, &8_u32.to_be_bytes())];
    for (calls, last_kind, meaning) in
        [(STREAMS, 6, "the ping is answered"), (STREAMS + 1, 7, "a flood ends the connection")]
    {
        let (here, _gate, _begun) = start_raw(10, 1 << 20);
        let kinds = answers_to(here, [(0..calls).flat_map(cancelled).flatten().collect()]).await;
        assert_eq!(kinds.last(), Some(&last_kind), "{meaning}");
    }
}

/// A client may send the message of a call before it has received the refusal. Many such messages must not
/// end the connection.
#[tokio::test]
async fn late_messages_of_refused_calls_are_passed_over() {
    const CALLS: u32 = 4_000;
    let (here, _gate, _begun) = start_raw(0, 1 << 16);
    let messages = (0..CALLS).map(|call| frame(0, 1, 2 * call + 1, &[0, 0, 0, 0, 1, 7]));
    let kinds = answers_to(here, (0..CALLS).map(begin_frame).chain(messages)).await;
    assert_eq!(kinds.last(), Some(&6), "the connection lives");
    assert_eq!(kinds.iter().filter(|kind| **kind == 1).count(), CALLS as usize, "each has an answer");
    assert!(!kinds.contains(&7), "nothing says that it ends");
}
