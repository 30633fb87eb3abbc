//! Checks the login of each call before its message is read, and limits what a *stranger* can cost: a connection without a
//! login, on a node that requires one. The handlers check the rights later (`src/api/guard.rs`).
//!
//! Rules:
//! 1. Only health checks need no login. They need TLS, like all calls.
//! 2. A connection is a stranger until it has shown a valid certificate, or one of its calls a valid token.
//! 3. A stranger is asked to leave after [`LOGIN_WITHIN`], or after `STRANGER_CALLS` calls. If it stays or goes on calling,
//!    its connection is closed.
//! 4. A stranger stays on trial at its port, which has few permits for those (`src/net/connections.rs`).

use std::future::Future as _;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Context;
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep_until};
use tonic::codegen::http::header::AUTHORIZATION;
use tonic::codegen::http::{HeaderValue, Request, Response};

use super::{convert, malformed};
use crate::api::guard::Guard;
use crate::frontend::admission::overloaded;
use crate::net::transport::ConnectInfo;
use crate::security::login::{Caller, Mode, NoLogin};
use crate::types::limits::LOGIN_WITHIN;

/// The beginning of the paths that need no login.
pub const HEALTH: &str = "/grpc.health.v1.Health/";
/// After this many calls, no more health checks of a stranger are served. Each one that is open takes memory.
const STRANGER_CALLS: usize = 32;
/// A program with a wrong token may have begun many calls at once, and each should learn why it failed.
const STRANGER_CALLS_REFUSED: usize = 512;
/// The time in which a stranger that was asked to leave can finish its calls.
const LEAVE_WITHIN: Duration = Duration::from_secs(1);

/// What must happen to a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Disposition {
    /// Nothing.
    Stays,
    /// It gets HTTP/2's GOAWAY.
    Leaves,
    /// It is closed.
    Closed,
}

struct Stranger {
    timer: Pin<Box<Sleep>>,
    is_late: bool,
    calls: usize,
}

/// Checks the calls of one connection.
pub struct LoginCheck {
    guard: Arc<Guard>,
    connection: ConnectInfo,
    stranger: Option<Stranger>,
}

impl LoginCheck {
    /// For a connection whose TLS handshake is done, if it has one.
    pub fn new(guard: Arc<Guard>, connection: ConnectInfo) -> LoginCheck {
        let mut check = LoginCheck { guard, connection, stranger: None };
        if check.guard.mode == Mode::Required
            && check.guard.identify(&check.guard.map(), &check.connection.caller).is_err()
        {
            check.stranger =
                Some(Stranger { timer: Box::pin(sleep_until(check.login_by())), is_late: false, calls: 0 });
        }
        check
    }

    /// Whether the connection must still log in.
    pub fn is_stranger(&self) -> bool {
        self.stranger.is_some()
    }

    /// The end of the time for the handshakes and the login.
    pub fn login_by(&self) -> Instant {
        self.connection.permit.as_ref().map_or_else(Instant::now, |permit| permit.since) + LOGIN_WITHIN
    }

    /// Must be called when the HTTP/2 handshake is done.
    pub fn has_spoken(&self) {
        if !self.is_stranger() {
            self.connection.keep();
        }
    }

    /// Wakes the task when time changes the answer.
    pub fn poll_disposition(&mut self, cx: &mut Context<'_>) -> Disposition {
        let Some(stranger) = &mut self.stranger else { return Disposition::Stays };
        while stranger.timer.as_mut().poll(cx).is_ready() {
            if std::mem::replace(&mut stranger.is_late, true) {
                return Disposition::Closed;
            }
            stranger.timer.as_mut().reset(Instant::now() + LEAVE_WITHIN);
        }
        match stranger.calls {
            STRANGER_CALLS_REFUSED.. => Disposition::Closed,
            STRANGER_CALLS.. => Disposition::Leaves,
            _ if stranger.is_late => Disposition::Leaves,
            _ => Disposition::Stays,
        }
    }

    /// Returns the caller of a request, or the answer that refuses it.
    pub fn enter<B>(&mut self, request: &Request<B>) -> Result<Caller, Box<Response<()>>> {
        let calls = self.stranger.as_mut().map_or(0, |stranger| {
            stranger.calls += 1;
            stranger.calls
        });
        if let Some(error) = malformed::not_grpc(request) {
            return Err(Box::new(error));
        }
        if self.guard.mode == Mode::Off {
            return Ok(self.connection.caller.clone());
        }
        let caller = self
            .connection
            .caller
            .with_header(request.headers().get(AUTHORIZATION).map(HeaderValue::as_bytes));
        let is_health = request.uri().path().starts_with(HEALTH);
        let refusal = match self.guard.identify(&self.guard.map(), &caller) {
            Ok(_) => {
                if self.stranger.take().is_some() {
                    self.connection.keep();
                }
                return Ok(caller);
            }
            Err(why) if !is_health || why == NoLogin::PlainText => {
                convert::status(&self.guard.refuse_login(&caller, &why))
            }
            Err(_) if calls > STRANGER_CALLS => convert::status(&overloaded()),
            Err(_) => return Ok(caller),
        };
        Err(Box::new(refusal.into_http()))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::task::Poll;

    use super::*;
    use crate::security::login::{Credential, Transport};
    use crate::types::ids::KeyId;

    fn check(credential: Credential) -> LoginCheck {
        let caller =
            Caller { transport: Transport::Tls, credential, ..Caller::plain(([127, 0, 0, 1], 1).into()) };
        LoginCheck::new(
            Arc::new(Guard { mode: Mode::Required, ..Guard::open() }),
            ConnectInfo { caller, permit: None },
        )
    }

    /// The time from now until the connection has this disposition.
    async fn time_until(check: &mut LoginCheck, wanted: Disposition) -> Duration {
        let began = Instant::now();
        poll_fn(|cx| if check.poll_disposition(cx) == wanted { Poll::Ready(()) } else { Poll::Pending })
            .await;
        began.elapsed()
    }

    fn call(check: &mut LoginCheck, path: &str) -> bool {
        check
            .enter(&Request::post(path).header("content-type", "application/grpc").body(()).expect("valid"))
            .is_ok()
    }

    #[tokio::test(start_paused = true)]
    async fn a_stranger_has_ten_seconds_and_a_user_has_no_limit() {
        let mut stranger = check(Credential::None);
        assert!(call(&mut stranger, "/grpc.health.v1.Health/Check"), "a health check is no login");
        assert_eq!(time_until(&mut stranger, Disposition::Leaves).await, LOGIN_WITHIN);
        assert_eq!(time_until(&mut stranger, Disposition::Closed).await, LEAVE_WITHIN);
        let mut admin = check(Credential::ClusterKey(KeyId(1)));
        assert!((0..2 * STRANGER_CALLS_REFUSED).all(|_| call(&mut admin, "/quoral.v1.Kv/Get")));
        assert!(
            tokio::time::timeout(100 * LOGIN_WITHIN, time_until(&mut admin, Disposition::Leaves))
                .await
                .is_err()
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_stranger_has_few_calls() {
        let mut stranger = check(Credential::None);
        let served = (1..STRANGER_CALLS_REFUSED)
            .filter(|_| call(&mut stranger, "/grpc.health.v1.Health/Watch"))
            .count();
        assert_eq!(
            (served, time_until(&mut stranger, Disposition::Leaves).await),
            (STRANGER_CALLS, Duration::ZERO)
        );
        assert!(!call(&mut stranger, "/quoral.v1.Kv/Get"));
        assert_eq!(time_until(&mut stranger, Disposition::Closed).await, Duration::ZERO);
    }
}
