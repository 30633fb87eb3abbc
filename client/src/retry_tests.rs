//! Tests of the decisions about retries: for each kind of failure, whether the request is sent again, after
//! which pause, and whether the budget pays for it.

use super::*;
use crate::proto;
use tonic::Status;

const POLICY: RetryPolicy = RetryPolicy {
    attempts: 4,
    backoff: Duration::from_millis(100),
    backoff_max: Duration::from_millis(300),
    persist: true,
};
const ALL_OPS: [Op; 3] = [Op::Read, Op::Write, Op::NamedWrite];

/// The state of a request after its first attempt, with one second left and another endpoint to try. The
/// random number makes each pause half of its bound.
fn after_first_attempt(op: Op) -> RequestState {
    RequestState {
        op,
        attempts: 1,
        time_left: Duration::from_secs(1),
        time_total: Duration::from_secs(1),
        has_untried_endpoint: true,
        lost_an_answer: false,
        has_failed_over: false,
        alone_left: Duration::ZERO,
        random: 0.5,
    }
}

/// Makes the error of a node, with the delay that the node asks for. 0 means no delay.
fn node_error(code: Code, applied: proto::Applied, retry_delay_ms: u64, op: Op) -> Error {
    let failure = proto::Failure { applied: applied.into(), required: 2, ..Default::default() };
    let error = proto::RequestError {
        code: code as u32,
        message: "no".into(),
        failure: Some(failure),
        retry_delay_ms,
    };
    Error::from_request(error, op)
}

/// The decision for a retry after the first attempt.
#[derive(Debug, PartialEq)]
struct Retry {
    pause_ms: u64,
    costs: bool,
}

fn first_retry(op: Op, error: &Error) -> Option<Retry> {
    match decide(&POLICY, &after_first_attempt(op), error) {
        Decision::Stop => None,
        Decision::Again { after, costs } => {
            Some(Retry { pause_ms: u64::try_from(after.as_millis()).expect("a short pause"), costs })
        }
    }
}

#[test]
fn what_was_surely_not_applied_is_sent_again_whatever_its_kind() {
    for op in ALL_OPS {
        let refused = node_error(Code::Unavailable, proto::Applied::No, 0, op);
        assert_eq!(first_retry(op, &refused), Some(Retry { pause_ms: 50, costs: true }));
    }
}

#[test]
fn a_write_in_doubt_is_sent_again_only_with_a_request_id() {
    let errors_in_doubt = |op| {
        [
            node_error(Code::DeadlineExceeded, proto::Applied::Maybe, 0, op),
            node_error(Code::Unavailable, proto::Applied::Maybe, 0, op),
            node_error(Code::Internal, proto::Applied::Maybe, 0, op),
            Error::from_status("a:1", &Status::unavailable("broken pipe"), op),
            Error::no_answer("a:1", op),
        ]
    };
    for op in [Op::Read, Op::NamedWrite] {
        for error in errors_in_doubt(op) {
            // The first retry after a lost answer is free. A retry after the error of a node is not.
            let costs = error.reached == Reached::Node;
            assert_eq!(first_retry(op, &error), Some(Retry { pause_ms: 50, costs }), "{error:?}");
        }
    }
    for error in errors_in_doubt(Op::Write) {
        assert_eq!(first_retry(Op::Write, &error), None, "{error:?}");
    }
}

/// The node may still have the first attempt in hand, and applies it without asking others.
#[test]
fn no_attempt_follows_a_lost_one_too_soon() {
    let soon = RequestState { alone_left: Duration::from_millis(70), ..after_first_attempt(Op::NamedWrite) };
    let lost = Error::no_answer("a:1", Op::NamedWrite);
    let later = Decision::Again { after: Duration::from_millis(70), costs: false };
    assert_eq!(decide(&POLICY, &soon, &lost), later);
    let refused = node_error(Code::Unavailable, proto::Applied::No, 0, Op::NamedWrite);
    let at_once = Decision::Again { after: Duration::from_millis(50), costs: true };
    assert_eq!(decide(&POLICY, &soon, &refused), at_once, "the node has answered");
}

#[test]
fn an_overloaded_node_gets_the_pause_that_it_asks_for() {
    for op in ALL_OPS {
        let overloaded = node_error(Code::ResourceExhausted, proto::Applied::No, 200, op);
        assert_eq!(first_retry(op, &overloaded), Some(Retry { pause_ms: 250, costs: true }));
        // If this error has no delay, the request breaks a limit, such as the size of a message. Other nodes
        // have the same limit.
        let over_a_limit = node_error(Code::ResourceExhausted, proto::Applied::No, 0, op);
        assert_eq!(first_retry(op, &over_a_limit), None);
    }
}

#[test]
fn after_a_refused_connection_the_next_endpoint_is_tried_at_once_and_for_free() {
    let refused = Error::unreachable("a:1: refused");
    for op in ALL_OPS {
        assert_eq!(first_retry(op, &refused), Some(Retry { pause_ms: 0, costs: false }));
        let all_tried = RequestState { has_untried_endpoint: false, ..after_first_attempt(op) };
        let later = Decision::Again { after: Duration::from_millis(50), costs: false };
        assert_eq!(decide(&POLICY, &all_tried, &refused), later, "there is a pause between rounds");
    }
}

#[test]
fn a_request_leaves_a_node_that_has_gone_away_once_for_free() {
    let op = Op::NamedWrite;
    let broken = Error::from_status("a:1", &Status::unavailable("broken pipe"), op);
    let stopping = Error { required: 0, ..node_error(Code::Unavailable, proto::Applied::No, 0, op) };
    for error in [broken, stopping] {
        let costs = |request| match decide(&POLICY, &request, &error) {
            Decision::Again { costs, .. } => costs,
            Decision::Stop => panic!("the request may be sent again"),
        };
        let first = after_first_attempt(op);
        assert!(!costs(first));
        assert!(costs(RequestState { has_failed_over: true, ..first }), "it is the second time");
        assert!(costs(RequestState { has_untried_endpoint: false, ..first }), "no other node may work");
    }
    let overloaded =
        Error { required: 0, ..node_error(Code::ResourceExhausted, proto::Applied::No, 200, op) };
    assert!(!is_node_gone(&overloaded));
}

#[test]
fn an_invalid_request_is_not_sent_again() {
    let codes = [
        Code::InvalidArgument,
        Code::NotFound,
        Code::AlreadyExists,
        Code::FailedPrecondition,
        Code::PermissionDenied,
        Code::Unauthenticated,
        Code::Unimplemented,
        Code::OutOfRange,
    ];
    for (op, code) in ALL_OPS.into_iter().flat_map(|op| codes.map(|code| (op, code))) {
        assert_eq!(first_retry(op, &node_error(code, proto::Applied::No, 0, op)), None, "{code:?}");
    }
}

#[test]
fn the_bound_of_the_pauses_doubles_up_to_its_maximum() {
    let error = node_error(Code::Unavailable, proto::Applied::No, 0, Op::Read);
    let policy = RetryPolicy { attempts: 100, ..POLICY };
    let pause = |attempts, random| {
        let time_left = Duration::from_secs(9);
        let request = RequestState { attempts, random, time_left, ..after_first_attempt(Op::Read) };
        match decide(&policy, &request, &error) {
            Decision::Again { after, .. } => after.as_millis(),
            Decision::Stop => panic!("there is time for a retry"),
        }
    };
    assert_eq!([1, 2, 3, 99].map(|attempts| pause(attempts, 1.0)), [100, 200, 300, 300]);
    assert_eq!([1, 2, 3, 99].map(|attempts| pause(attempts, 0.0)), [0; 4]);
}

#[test]
fn retries_end_with_the_attempts_or_the_time() {
    let error = node_error(Code::Unavailable, proto::Applied::No, 0, Op::Read);
    let decision = |attempts, left_ms| {
        let time_left = Duration::from_millis(left_ms);
        let request = RequestState { attempts, time_left, ..after_first_attempt(Op::Read) };
        decide(&POLICY, &request, &error)
    };
    assert_ne!(decision(3, 1_000), Decision::Stop);
    assert_eq!(decision(4, 1_000), Decision::Stop);
    assert_eq!(
        decision(1, 90),
        Decision::Stop,
        "after a pause of 50 ms there is too little time for an answer"
    );
    let refused = Error::unreachable("refused");
    assert_eq!(decide(&RetryPolicy::NEVER, &after_first_attempt(Op::Read), &refused), Decision::Stop);
}

#[test]
fn without_persist_the_request_fails_when_every_endpoint_has_refused_it() {
    let policy = RetryPolicy { persist: false, ..POLICY };
    let refused = node_error(Code::Unavailable, proto::Applied::No, 0, Op::Read);
    for error in [refused, Error::unreachable("refused")] {
        let is_sent_again = |has_untried_endpoint, lost_an_answer| {
            let request =
                RequestState { has_untried_endpoint, lost_an_answer, ..after_first_attempt(Op::Read) };
            decide(&policy, &request, &error) != Decision::Stop
        };
        assert!(is_sent_again(true, false), "an endpoint is left");
        assert!(!is_sent_again(false, false), "all have refused");
        assert!(is_sent_again(false, true), "one has not refused: its answer was lost");
    }
}

#[test]
fn retries_are_a_fixed_share_of_the_requests() {
    let mut budget = Budget::new(0.1, 5);
    let burst = (0..100).filter(|_| budget.spend()).count();
    assert_eq!(burst, 5);
    let mut retries = 0;
    for _ in 0..1_000 {
        budget.earn();
        // Every request fails, and is sent again as often as the budget allows.
        while budget.spend() {
            retries += 1;
        }
    }
    assert_eq!(retries, 100);
    for _ in 0..1_000 {
        budget.earn();
    }
    assert_eq!((0..100).filter(|_| budget.spend()).count(), 5, "no more than the burst is saved up");
    assert!(!Budget::new(0.0, 0).spend());
}

#[test]
fn hedges_leave_half_of_the_budget_for_retries() {
    let mut budget = Budget::new(0.1, 10);
    assert_eq!((0..100).filter(|_| budget.spend_on_hedge()).count(), 5);
    assert_eq!((0..100).filter(|_| budget.spend()).count(), 5);
    assert!(!budget.spend_on_hedge() && !Budget::new(0.0, 0).spend_on_hedge());
}

#[test]
fn an_attempt_needs_50_ms_or_a_quarter_of_a_short_timeout() {
    let has_time =
        |left, total| has_time_for_attempt(Duration::from_millis(left), Duration::from_millis(total));
    assert!(has_time(51, 400) && !has_time(50, 400) && has_time(6, 20));
}
