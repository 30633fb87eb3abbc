//! Checks the login of each call before its message is read, and limits what a *stranger* can cost: a connection without a
//! login, on a node that requires one. The handlers check the rights later (`src/api/guard.rs`).
//!
//! Rules:
//! 1. Only health checks need no login. They need TLS, like all calls.
//! 2. A connection is a stranger until it has shown a valid certificate, or one of its calls a valid token.
//! 3. A stranger is asked to leave after [`LOGIN_WITHIN`], or after `STRANGER_CALLS` calls. If it stays or goes on calling,
//!    its connection is closed.
//! 4. A stranger stays on trial at its port, which has few places for those (`src/net/connections.rs`).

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
pub enum Standing {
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

/// Lets the calls of one connection in.
pub struct Door {
    guard: Arc<Guard>,
    connection: ConnectInfo,
    stranger: Option<Stranger>,
}

impl Door {
    /// For a connection whose TLS handshake is done, if it has one.
    pub fn new(guard: Arc<Guard>, connection: ConnectInfo) -> Door {
        let mut door = Door { guard, connection, stranger: None };
        if door.guard.mode == Mode::Required
            && door.guard.identify(&door.guard.map(), &door.connection.caller).is_err()
        {
            door.stranger =
                Some(Stranger { timer: Box::pin(sleep_until(door.login_by())), is_late: false, calls: 0 });
        }
        door
    }

    /// Whether the connection must still log in.
    pub fn is_stranger(&self) -> bool {
        self.stranger.is_some()
    }

    /// The end of the time for the handshakes and the login.
    pub fn login_by(&self) -> Instant {
        self.connection.place.as_ref().map_or_else(Instant::now, |place| place.since) + LOGIN_WITHIN
    }

    /// Must be called when the HTTP/2 handshake is done.
    pub fn has_spoken(&self) {
        if !self.is_stranger() {
            self.connection.keep();
        }
    }

    /// Wakes the task when time changes the answer.
    pub fn poll_standing(&mut self, cx: &mut Context<'_>) -> Standing {
        let Some(stranger) = &mut self.stranger else { return Standing::Stays };
        while stranger.timer.as_mut().poll(cx).is_ready() {
            if std::mem::replace(&mut stranger.is_late, true) {
                return Standing::Closed;
            }
            stranger.timer.as_mut().reset(Instant::now() + LEAVE_WITHIN);
        }
        match stranger.calls {
            STRANGER_CALLS_REFUSED.. => Standing::Closed,
            STRANGER_CALLS.. => Standing::Leaves,
            _ if stranger.is_late => Standing::Leaves,
            _ => Standing::Stays,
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
