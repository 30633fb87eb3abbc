//! How the retry of an AWS SDK takes effect once.
//!
//! All attempts of a call have the same hash, but it does not say when the first one was sent. So rule 1 of the receipts would refuse
//! each retry on a busy key. Instead the first attempt is an ordinary timed one, and a retry takes three steps:
//! 1. It *recalls* the id at the key's coordinator. Without a receipt, that leaves a *bar*, which refuses the first attempt from then
//!    on. Otherwise that attempt could take effect after step 2, and its receipt be dropped before step 3.
//! 2. It asks a majority of the replicas for the outcome, which is in an annex if the receipt was dropped lately.
//! 3. It writes, and its pinned receipt replaces the bar. Each other attempt finds that receipt. If a node sends this write a second
//!    time, it is judged only while the bar is there. Otherwise later retries may have pushed out the receipt of the first sending.
//!
//! `src/node/consensus/answers.rs` takes the first two steps, and [`next`] decides on the third.
//!
//! Caveats: a retry is never refused, so it takes effect again if the annex is gone. So does an attempt that is delayed until
//! `CAS_RETRIES` later retries of the key have come, because a bar does not say which attempt has left it.
//! A first attempt that changes nothing leaves no receipt, so its retry is judged anew.
//! If two calls have the same hash, a retry of one can't be told from a retry of the other. It may be answered from the other's
//! receipt, and its own bar or receipt stops the other's first attempt. So the DynamoDB port names no calls of SDKs whose ids can repeat.

use super::command::CommandResult;
use super::receipts::{Attempt, Obstacle};
use crate::types::ids::RequestId;

/// What a retry does after it has looked for an earlier attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// An earlier attempt was judged. If its reply is lost, asking again would not help.
    Answer(CommandResult),
    /// The write must be sent as this attempt.
    Write(Attempt),
}

/// `recalled` is what steps 1 and 2 have found.
pub fn next(id: RequestId, recalled: CommandResult) -> Next {
    if recalled.outcome == Err(Obstacle::Forgotten) {
        Next::Write(Attempt { id, id_time: None, is_first: true })
    } else {
        Next::Answer(recalled)
    }
}
