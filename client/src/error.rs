//! Why a request failed, and whether it changed anything.
//!
//! All requests have the same error type. The most important field is [`Error::applied`]: it says whether a
//! write that failed was surely not applied, or may have been applied now or later. A read changes nothing,
//! so a read that failed always says [`Applied::No`].
//!
//! Invariants:
//! 1. The error of a write says [`Applied::No`] only if that is true of every attempt: a node said so, a node
//!    refused the request before it changed anything, or no node was reached.

use std::error::Error as _;
use std::time::Duration;

use prost::Message as _;
pub use tonic::Code;
use tonic::Status;

use crate::op::Op;
use crate::proto;

/// The key of the metadata in which a call names its cluster. A node that refuses the call names its own one there.
pub(crate) const CLUSTER_KEY: &str = "quoral-cluster";

/// With these words the servers end the error message of a request that was surely not applied.
const NOTHING_APPLIED: &str = "; nothing was applied";
/// This text is added to the error message of a write that may have been applied. The servers use the same
/// words.
const MAY_BE_APPLIED: &str = "; the write may have been applied, or may still be applied later";

/// Whether a failed request changed anything.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Applied {
    /// The request changed nothing, and will not change anything later.
    No,
    /// The request may have been applied, or may still be applied later.
    Maybe,
}

/// How far an attempt to send a request came. The further it came, the more useful its error is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reached {
    /// No connection could be made, none was tried, or the node belongs to another cluster. No node took the request.
    Nobody,
    /// There was a connection, but it broke or no answer came in time.
    Connection,
    /// A node answered with an error.
    Node,
}

/// A failed request. `Display` prints only the message.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct Error {
    /// The gRPC code. It is `UNAVAILABLE` if no node was reached or the connection broke, and
    /// `DEADLINE_EXCEEDED` if no answer came in time.
    pub code: Code,
    /// What went wrong, in one sentence for people.
    pub message: String,
    /// Whether any attempt of the request may have changed anything.
    pub applied: Applied,
    /// How far the request came in its most successful attempt.
    pub reached: Reached,
    /// How many replicas had to answer. 0 if no node said so.
    pub required: u32,
    /// How many replicas answered the request.
    pub received: u32,
    /// How many replicas looked reachable when the request began.
    pub alive: u32,
    /// The version of the layout that the coordinator used. 0 if no node said so.
    pub layout_version: u64,
    /// The ids of the nodes that were asked and did not answer.
    pub silent: Vec<String>,
    /// How long an overloaded node asks to wait before the request is sent again.
    pub retry_after: Option<Duration>,
    /// The number of attempts, including those that could not connect. 0 if the request failed before the
    /// first attempt.
    pub attempts: u32,
    pub(crate) cause: Option<Cause>,
}

/// The causes that callers must tell apart, and that have no gRPC code of their own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    ConnectionRefused,
    OtherCluster,
    Gap,
}

impl Error {
    pub(crate) fn new(code: Code, message: impl Into<String>) -> Error {
        Error {
            code,
            message: message.into(),
            applied: Applied::No,
            reached: Reached::Nobody,
            required: 0,
            received: 0,
            alive: 0,
            layout_version: 0,
            silent: Vec::new(),
            retry_after: None,
            attempts: 0,
            cause: None,
        }
    }

    /// Makes the error for a mistake of the caller that was found before anything was sent.
    pub(crate) fn invalid(message: impl Into<String>) -> Error {
        Error::new(Code::InvalidArgument, message)
    }

    /// Makes the error for a request that was not sent because no connection could be made.
    pub(crate) fn unreachable(message: impl Into<String>) -> Error {
        Error::new(Code::Unavailable, message)
    }

    /// Makes the error for a request that was not sent, because one end of the connection does not trust the other.
    pub(crate) fn untrusted(message: impl Into<String>) -> Error {
        Error::new(Code::Unauthenticated, message)
    }

    pub(crate) fn is_untrusted(&self) -> bool {
        self.code == Code::Unauthenticated && self.reached == Reached::Nobody
    }

    /// Makes the error for a request that was not sent, because the node at `address` belongs to another cluster.
    pub(crate) fn other_cluster(address: &str, theirs: &str, ours: &str) -> Error {
        let (theirs, ours) = (theirs.escape_debug(), ours.escape_debug());
        let message = format!(
            "{address}: this node belongs to cluster {theirs}, but the client belongs to cluster {ours}; nothing was sent"
        );
        Error { cause: Some(Cause::OtherCluster), ..Error::unreachable(message) }
    }

    /// Makes the error for a request whose deadline passed before anything was sent.
    pub(crate) fn not_begun(message: impl Into<String>) -> Error {
        Error::new(Code::DeadlineExceeded, message)
    }

    /// Makes the error for a request that was sent to `address` and got no answer before its deadline.
    pub(crate) fn no_answer(address: &str, op: Op) -> Error {
        let is_read = op == Op::Read;
        let doubt = if is_read { "" } else { MAY_BE_APPLIED };
        Error {
            applied: if is_read { Applied::No } else { Applied::Maybe },
            reached: Reached::Connection,
            ..Error::new(Code::DeadlineExceeded, format!("{address}: no answer before the deadline{doubt}"))
        }
    }

    /// Makes the error from the gRPC status with which a request to `address` ended.
    pub(crate) fn from_status(address: &str, status: &Status, op: Op) -> Error {
        let error = Error::of_call(status, op);
        if error.reached == Reached::Node {
            return error;
        }
        // The transport has several codes for a broken connection. To the caller they all mean the same.
        Error { code: Code::Unavailable, message: format!("{address}: {error}"), ..error }
    }

    /// Reads the status of a gRPC call that the caller has made itself, such as a stream on [`Attempt::channel`](crate::Attempt::channel).
    /// The code stays that of the status, even if the connection broke.
    pub fn of_call(status: &Status, op: Op) -> Error {
        let Details { failure, retry_after } = Details::of(status);
        let is_refused = failure.as_ref().is_some_and(|failure| failure.applied() == proto::Applied::No);
        let is_other_cluster = is_refused && status.metadata().contains_key(CLUSTER_KEY);
        let reached = if is_other_cluster { Reached::Nobody } else { reached(status, failure.is_some()) };
        let applied = match &failure {
            _ if op == Op::Read => Applied::No,
            Some(failure) if failure.applied() == proto::Applied::No => Applied::No,
            Some(failure) if failure.applied() == proto::Applied::Maybe => Applied::Maybe,
            _ if reached == Reached::Nobody => Applied::No,
            _ if reached == Reached::Node && is_refusal(status.code()) => Applied::No,
            _ => Applied::Maybe,
        };
        let mut message = message_for(op, message_of(status));
        // The text is read only to avoid saying the same thing twice.
        if applied == Applied::Maybe && !message.contains("may ") {
            message.push_str(MAY_BE_APPLIED);
        }
        let cause = match status.code() {
            _ if is_other_cluster => Some(Cause::OtherCluster),
            // gRPC itself uses this code for a message that is too large, but adds no detail.
            Code::OutOfRange if failure.is_some() => Some(Cause::Gap),
            _ => None,
        };
        let failure = failure.unwrap_or_default();
        Error {
            applied,
            reached,
            retry_after,
            cause,
            required: failure.required,
            received: failure.received,
            alive: failure.alive,
            layout_version: failure.layout_version,
            silent: failure.silent,
            ..Error::new(status.code(), message)
        }
    }

    /// Makes the error for a request that had no answer when its stream ended with this status.
    ///
    /// The status is about the stream and says nothing about the request, which may have been applied. Only
    /// if there was no connection, or the node does not know the stream's method, or it refuses the login, the request
    /// was surely not applied. A node answers all requests in progress before it ends a stream for its login.
    pub(crate) fn from_stream_end(address: &str, status: &Status, op: Op) -> Error {
        let error = Error::from_status(address, status, op);
        if error.reached == Reached::Nobody || error.code == Code::Unimplemented || is_denied_by_node(status)
        {
            return error;
        }
        let lost = Status::unavailable(format!("the stream ended: {}", message_of(status)));
        Error::from_status(address, &lost, op)
    }

    /// Makes the error from the failure that a node reported for one request of a batch or a stream.
    pub(crate) fn from_request(error: proto::RequestError, op: Op) -> Error {
        let code = Code::from_i32(i32::try_from(error.code).unwrap_or(Code::Unknown as i32));
        let failure = error.failure.unwrap_or_default();
        let applied = match failure.applied() {
            _ if op == Op::Read => Applied::No,
            proto::Applied::No => Applied::No,
            proto::Applied::Maybe => Applied::Maybe,
            proto::Applied::Unspecified if is_refusal(code) => Applied::No,
            proto::Applied::Unspecified => Applied::Maybe,
        };
        Error {
            applied,
            reached: Reached::Node,
            required: failure.required,
            received: failure.received,
            alive: failure.alive,
            layout_version: failure.layout_version,
            silent: failure.silent,
            retry_after: (error.retry_delay_ms > 0).then(|| Duration::from_millis(error.retry_delay_ms)),
            attempts: 1,
            ..Error::new(code, message_for(op, error.message))
        }
    }

    /// Makes the error for a caller that has lost a key to other clients.
    pub(crate) fn aborted(message: impl Into<String>) -> Error {
        Error { reached: Reached::Node, attempts: 1, ..Error::new(Code::Aborted, message) }
    }

    /// Corrects the error of one attempt, when another attempt may have been applied.
    pub(crate) fn after_doubt(self) -> Error {
        if self.applied == Applied::Maybe {
            return self;
        }
        // What a node says of its own attempt would contradict the rest.
        let what = self.message.strip_suffix(NOTHING_APPLIED).unwrap_or(&self.message);
        let message = format!("{what}; another attempt may have been applied");
        Error { applied: Applied::Maybe, message, ..self }
    }

    /// Corrects the error of one request, when earlier ones of the same job may have changed rows.
    pub(crate) fn after_a_part(self) -> Error {
        let what = self.message.strip_suffix(NOTHING_APPLIED).unwrap_or(&self.message);
        let message = format!("{what}; some rows may have been changed, and it can be run again");
        Error { applied: Applied::Maybe, message, ..self }
    }

    /// Whether a watch can't go on, because the changes after its cursor are no longer known. Deletes may be among them. So forget
    /// all that the watch has brought, and begin again with [`Watch::from_start`](crate::Watch::from_start) and no cursor.
    pub fn is_gap(&self) -> bool {
        self.cause == Some(Cause::Gap)
    }

    /// Whether the request surely changed nothing: [`Error::applied`] is [`Applied::No`].
    pub fn surely_not_applied(&self) -> bool {
        self.applied == Applied::No
    }

    /// Whether the client reached a node of another cluster, and got no answer from a node of its own one. The message names
    /// both clusters. If the cluster was made anew on purpose, a new client can use it.
    pub fn is_other_cluster(&self) -> bool {
        self.cause == Some(Cause::OtherCluster)
    }

    /// Whether the connection was refused, which usually means that no node listens at the address.
    pub fn is_connection_refused(&self) -> bool {
        self.cause == Some(Cause::ConnectionRefused)
    }

    /// Orders errors by how much they tell the caller. A node of another cluster, or one that is not trusted, tells more
    /// than a connection that fails.
    fn usefulness(&self) -> (bool, bool, Reached) {
        (self.reached == Reached::Node, self.is_other_cluster() || self.is_untrusted(), self.reached)
    }
}

/// A key has several values because of concurrent writes, and the caller asked for a single one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the key has {siblings} concurrent values, and a single one was asked for")]
pub struct Conflict {
    /// How many values the key has.
    pub siblings: usize,
}

/// Whether a node that answers with this code has refused the request before it changed anything, and would
/// refuse it again.
pub(crate) fn is_refusal(code: Code) -> bool {
    matches!(
        code,
        Code::InvalidArgument
            | Code::OutOfRange
            | Code::NotFound
            | Code::AlreadyExists
            | Code::Unimplemented
            | Code::Unauthenticated
            | Code::PermissionDenied
            | Code::FailedPrecondition
            | Code::ResourceExhausted
    )
}

/// Whether a node has refused the caller's login, or misses a right. The same codes from a proxy have no `Failure` detail, and
/// say nothing about what the node has done.
pub(crate) fn is_denied_by_node(status: &Status) -> bool {
    matches!(status.code(), Code::Unauthenticated | Code::PermissionDenied)
        && Details::of(status).failure.is_some_and(|failure| failure.applied() == proto::Applied::No)
}

/// Finds out how far an attempt came that ended with this status.
///
/// A status with a `Failure` detail was made by a node. Without this detail, the client's own transport made
/// the status if it has a cause, or if its code is one of those that the transport uses. The code alone is
/// not enough: HTTP/2 errors become gRPC codes too, for example "enhance your calm" becomes
/// `RESOURCE_EXHAUSTED`.
fn reached(status: &Status, has_failure: bool) -> Reached {
    if has_failure {
        return Reached::Node;
    }
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return Reached::Nobody;
        }
        cause = error.source();
    }
    let is_transport_code =
        matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Internal | Code::Cancelled);
    if is_transport_code || status.source().is_some() { Reached::Connection } else { Reached::Node }
}

/// The details that a node may attach to a gRPC status.
#[derive(Default)]
struct Details {
    failure: Option<proto::Failure>,
    retry_after: Option<Duration>,
}

impl Details {
    fn of(status: &Status) -> Details {
        let mut details = Details::default();
        let Ok(rich_status) = tonic_types::Status::decode(status.details()) else { return details };
        for any in rich_status.details {
            match any.type_url.rsplit('/').next() {
                Some("quoral.v1.Failure") => {
                    details.failure = proto::Failure::decode(any.value.as_slice()).ok();
                }
                Some("google.rpc.RetryInfo") => {
                    let info = tonic_types::pb::RetryInfo::decode(any.value.as_slice()).ok();
                    details.retry_after = info.and_then(|info| Duration::try_from(info.retry_delay?).ok());
                }
                _ => {}
            }
        }
        details
    }
}

/// The message of a node, without what would surprise the caller of a read: a read never applies anything.
fn message_for(op: Op, message: String) -> String {
    match message.strip_suffix(NOTHING_APPLIED) {
        Some(problem) if op == Op::Read => problem.to_owned(),
        _ => message,
    }
}

/// The message of a gRPC status with its causes. If there is no message, the name of the code.
fn message_of(status: &Status) -> String {
    message_with_causes(status.message(), status.source()).unwrap_or_else(|| format!("{:?}", status.code()))
}

/// A message, followed by the messages of its causes. A cause is left out if the text contains its message
/// already. `None` if all messages are empty.
pub(crate) fn message_with_causes(message: &str, cause: Option<&dyn std::error::Error>) -> Option<String> {
    let mut text = message.to_owned();
    let mut cause = cause;
    while let Some(error) = cause {
        let more = error.to_string();
        if !text.contains(&more) {
            text = if text.is_empty() { more } else { format!("{text}: {more}") };
        }
        cause = error.source();
    }
    (!text.is_empty()).then_some(text)
}

/// The failed attempts of one request, summed up for the error that the caller gets.
#[derive(Debug, Default)]
pub(crate) struct FailedAttempts {
    /// The error of the attempt that came furthest. If several attempts came equally far, it is the last one.
    most_telling: Option<Error>,
    /// Whether any attempt may have been applied.
    pub may_be_applied: bool,
    /// Whether any attempt had a connection.
    has_connected: bool,
}

impl FailedAttempts {
    /// Adds the error of one more attempt.
    pub fn add(&mut self, error: Error) {
        self.may_be_applied |= error.applied == Applied::Maybe;
        self.has_connected |= error.reached != Reached::Nobody;
        if self.most_telling.as_ref().is_none_or(|known| error.usefulness() >= known.usefulness()) {
            self.most_telling = Some(error);
        }
    }

    /// Whether TLS has failed, and no attempt came further. Then the settings are wrong, and waiting does not help.
    pub fn trusts_no_node(&self) -> bool {
        !self.has_connected && self.most_telling.as_ref().is_some_and(Error::is_untrusted)
    }

    /// The error of the whole request.
    pub fn into_error(self, attempts: u32) -> Error {
        let error = self.most_telling.unwrap_or_else(|| Error::unreachable("no endpoint was tried"));
        Error { attempts, ..if self.may_be_applied { error.after_doubt() } else { error } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes a gRPC status with a `Failure` detail, as a node does.
    fn node_status(code: Code, applied: proto::Applied) -> Status {
        let failure =
            proto::Failure { applied: applied.into(), required: 2, received: 1, ..Default::default() };
        let any = prost_types::Any {
            type_url: "type.googleapis.com/quoral.v1.Failure".into(),
            value: failure.encode_to_vec(),
        };
        let rich = tonic_types::Status { code: code as i32, message: "no".into(), details: vec![any] };
        Status::with_details(code, "no", rich.encode_to_vec().into())
    }

    fn error_of(status: &Status, op: Op) -> Error {
        Error::from_status("a:1", status, op)
    }

    #[test]
    fn a_write_is_in_doubt_unless_a_node_says_that_it_was_not_applied() {
        use proto::Applied::{Maybe, No, Unspecified};
        for op in [Op::Write, Op::NamedWrite] {
            let applied = |status: &Status| error_of(status, op).applied;
            assert_eq!(applied(&node_status(Code::Unavailable, No)), Applied::No);
            assert_eq!(applied(&node_status(Code::Unavailable, Maybe)), Applied::Maybe);
            assert_eq!(applied(&node_status(Code::Unavailable, Unspecified)), Applied::Maybe);
            assert_eq!(applied(&Status::unavailable("gone")), Applied::Maybe);
            assert_eq!(applied(&Status::internal("broken")), Applied::Maybe);
            assert_eq!(applied(&Status::deadline_exceeded("late")), Applied::Maybe);
            assert_eq!(applied(&Status::invalid_argument("bad")), Applied::No);
            // HTTP/2 may return this code for a stream whose request the node has begun to execute.
            let mut calm = Status::resource_exhausted("h2 protocol error: not a result of an error");
            calm.set_source(std::sync::Arc::new(std::io::Error::other("ENHANCE_YOUR_CALM")));
            assert_eq!(applied(&calm), Applied::Maybe);
        }
        assert_eq!(error_of(&Status::unavailable("gone"), Op::Read).applied, Applied::No);
    }

    #[test]
    fn a_message_that_is_too_large_is_no_gap() {
        assert!(error_of(&node_status(Code::OutOfRange, proto::Applied::No), Op::Read).is_gap());
        assert!(!error_of(&Status::out_of_range("message length too large"), Op::Read).is_gap());
    }

    #[test]
    fn the_error_of_a_read_says_nothing_about_writes() {
        let status = Status::unavailable("2 needed, 1 alive; nothing was applied");
        assert!(!error_of(&status, Op::Read).message.contains("applied"));
        assert!(error_of(&status, Op::Write).message.contains("1 alive; nothing was applied"));
    }

    #[test]
    fn the_error_of_a_node_is_told_from_a_broken_connection() {
        let refused = error_of(&node_status(Code::Unavailable, proto::Applied::No), Op::Write);
        assert_eq!(refused.reached, Reached::Node);
        let broken = error_of(&Status::unknown("broken"), Op::Write);
        assert_eq!(broken.reached, Reached::Connection);
        assert!(broken.message.starts_with("a:1: "), "{broken}");
    }

    #[test]
    fn the_end_of_a_stream_leaves_its_requests_in_doubt() {
        for code in [Code::InvalidArgument, Code::ResourceExhausted, Code::Unavailable, Code::Cancelled] {
            for status in [Status::new(code, "x"), node_status(code, proto::Applied::No)] {
                let error = Error::from_stream_end("a:1", &status, Op::Write);
                assert_eq!(error.applied, Applied::Maybe, "{status:?}");
                assert_eq!(error.reached, Reached::Connection, "{status:?}");
                assert_eq!(error.code, Code::Unavailable, "{status:?}");
            }
        }
        let unknown_method = Status::unimplemented("no such call");
        let error = Error::from_stream_end("a:1", &unknown_method, Op::Write);
        assert_eq!(error.applied, Applied::No);
        assert_eq!(error.code, Code::Unimplemented);
    }

    #[test]
    fn a_stream_that_a_node_ends_for_its_login_has_applied_nothing() {
        for code in [Code::Unauthenticated, Code::PermissionDenied] {
            let error = Error::from_stream_end("a:1", &node_status(code, proto::Applied::No), Op::Write);
            assert_eq!((error.code, error.applied, error.reached), (code, Applied::No, Reached::Node));
            let of_proxy = Error::from_stream_end("a:1", &Status::new(code, "x"), Op::Write);
            assert_eq!(of_proxy.applied, Applied::Maybe);
        }
    }

    #[test]
    fn a_request_is_in_doubt_if_one_of_its_attempts_is() {
        let mut failed = FailedAttempts::default();
        failed.add(error_of(&Status::unavailable("gone"), Op::Write));
        failed.add(error_of(&node_status(Code::Unavailable, proto::Applied::No), Op::Write));
        let error = failed.into_error(2);
        assert_eq!(error.applied, Applied::Maybe);
        assert_eq!(error.reached, Reached::Node);
        assert_eq!(error.attempts, 2);
        assert!(error.message.contains("another attempt may"), "{error}");
    }

    #[test]
    fn the_error_of_a_node_is_kept_over_a_later_refused_connection() {
        let mut failed = FailedAttempts::default();
        failed.add(error_of(&node_status(Code::Unavailable, proto::Applied::No), Op::Write));
        failed.add(Error::unreachable("a:1: refused"));
        assert_eq!(failed.into_error(2).required, 2);
    }
}
