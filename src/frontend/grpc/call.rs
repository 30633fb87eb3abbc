//! What a handler knows about a call, besides its message. `http2.rs` finds it out once, from the connection and the headers.

use std::sync::Arc;
use std::time::Duration;

use tonic::{Request, Status};

use crate::frontend::admission::AdmittedCall;
use crate::security::login::Caller;

/// A call that was accepted.
#[derive(Debug, Clone)]
pub struct Call {
    /// Where it comes from, and what it has shown.
    pub caller: Caller,
    /// The time for its answer, if it has a deadline.
    pub time: Option<Duration>,
    /// Counts the call for its client.
    pub admitted: Arc<AdmittedCall>,
}

/// Takes the call and the message out of a request that has come through tonic.
pub fn split<M>(request: Request<M>) -> Result<(Call, M), Status> {
    let (_, mut extensions, message) = request.into_parts();
    let call = extensions.remove().ok_or_else(|| Status::internal("the call has no caller"))?;
    Ok((call, message))
}
