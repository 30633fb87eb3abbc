//! How the retry of an AWS SDK takes effect once. It needs level 14.
//!
//! All attempts of a call have the same id, but it does not say when the first one was sent. So rule 1 of the receipts would refuse
//! each retry on a busy key. Instead the first attempt is an ordinary timed one, and a retry takes three steps:
//! 1. It *recalls* the id at the key's coordinator. Without a receipt, that leaves a *bar*, which refuses the first attempt from then
//!    on. Otherwise that attempt could take effect after step 2, and its receipt be dropped before step 3.
//! 2. It asks a majority of the replicas for the outcome, which is in an annex if the receipt was dropped lately.
//! 3. It writes, and its pinned receipt replaces the bar. Each other attempt finds that receipt.
//!
//! `src/node/consensus/answers.rs` takes the first two steps, and [`next`] decides on the third.
//!
//! Caveats: a retry is never refused, so it takes effect again if the annex is gone, or if `CAS_RETRIES` later retries of the key have
//! pushed its receipt out. A first attempt that changes nothing leaves no receipt, so its retry is judged anew.

use super::command::{CasWrite, CommandResult, Mutation};
use super::program_reply::ProgramReply;
use super::receipts::{Attempt, Outcome};
use crate::dynamodb::write::{ItemReply, Returned};

/// What a retry does after it has looked for an earlier attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// An earlier attempt was judged. The reply is missing if it is lost, and nothing true can be told in its place.
    Answer(CommandResult),
    /// The write must be sent as this attempt.
    Write(Attempt),
}

/// `recalled` is what steps 1 and 2 have found.
pub fn next(write: &CasWrite, recalled: CommandResult) -> Next {
    match recalled.outcome {
        Err(_) => Next::Write(Attempt { id: write.attempt.id, id_time: None, is_first: false }),
        Ok(outcome) => {
            let reply = recalled.reply.or_else(|| success_without_values(write, outcome));
            Next::Answer(CommandResult { reply, ..recalled })
        }
    }
}

/// Old values can't be left out, because that tells the client that the item did not exist.
fn success_without_values(write: &CasWrite, outcome: Outcome) -> Option<ProgramReply> {
    let (Mutation::Item(item), Outcome::Replied(note)) = (&write.mutation, outcome) else { return None };
    if note.is_of_refusal() || !matches!(item.wanted.attributes, Returned::AllNew | Returned::UpdatedNew) {
        return None;
    }
    let reply = ItemReply::Applied { attributes: None, write_units: item.wanted.capacity.into() };
    Some(ProgramReply::Encoded(reply.encode()))
}
