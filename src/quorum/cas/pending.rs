//! A command that its coordinator has not answered yet.

use std::time::Duration;

use super::messages::{Arrival, CommandId, Decision, Effect};
use crate::types::error::Applied;
use crate::types::limits::HOLD_WAIT;
use crate::types::time::Mono;
use crate::version::cas::command::{Command, CommandResult};
use crate::version::cas::receipts::{Obstacle, Serial};
use crate::version::cas::version::CasBallot;
use crate::version::hlc::Stamp;

/// The round trips for which a transaction may hold a key: it takes its other holds, commits, and releases the key. Each of these may
/// go through a coordinator in another region.
const TRANSACTION_TRIPS: u32 = 6;

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(super) struct Pending {
    pub id: CommandId,
    pub command: Command,
    pub deadline: Mono,
    pub is_guest: bool,
    /// The earliest version that was sent with an effect of this command.
    pub sent_in: Option<Serial>,
    /// By the latest draft.
    pub result: Option<CommandResult>,
    /// Whether the latest draft has left it out, because it needs room (rule 14).
    pub lacks_room: bool,
    /// These two are set once the command has met a hold or a full outbox.
    parked_behind: Option<Obstacle>,
    pub parked_until: Option<Mono>,
}

/// The order of the commands in a version. Any order is linearizable, because they are all concurrent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    /// With the trims, because both free the key for the writes that wait.
    Releases,
    Writes,
    /// They run last, so that they find what the ballot of their decision names. A feed relies on that.
    Reads,
}

impl Pending {
    pub fn new(id: CommandId, command: Command, arrival: Arrival, deadline: Mono) -> Pending {
        let sent_in = match arrival {
            Arrival::Usual | Arrival::Guest => None,
            Arrival::Yielded(serial) => Some(serial),
        };
        Pending {
            id,
            command,
            deadline,
            is_guest: arrival == Arrival::Guest,
            sent_in,
            result: None,
            lacks_room: false,
            parked_behind: None,
            parked_until: None,
        }
    }

    pub fn pass(&self) -> Pass {
        match self.command {
            Command::Trim(trim) if trim.up_to == Stamp::default() => Pass::Reads,
            Command::Release(_) | Command::Trim(_) => Pass::Releases,
            Command::Write(_) | Command::Hold { .. } | Command::Recall(_) => Pass::Writes,
            Command::Read => Pass::Reads,
        }
    }

    pub fn answer(self, ballot: Option<CasBallot>) -> Effect {
        let result = self.result.expect("each command of the batch was part of the draft");
        Effect::Answer(self.id, Ok(Decision { result, ballot }))
    }

    pub fn awaited(&self) -> Option<Obstacle> {
        match self.result.as_ref()?.outcome {
            Err(obstacle) if obstacle.passes() && self.command.waits() => Some(obstacle),
            Ok(_) | Err(_) => None,
        }
    }

    pub fn park(&mut self, now: Mono, obstacle: Obstacle, distance: Duration) {
        let left = Duration::from_micros(self.deadline.micros_since(now));
        // The answer must still reach the sender in time.
        let spare = left.saturating_sub(3 * HOLD_WAIT + 2 * distance);
        let wait = (HOLD_WAIT + TRANSACTION_TRIPS * distance).min(spare.max(left / 4));
        // While the queue moves, the command keeps its place.
        let is_moving = self.parked_behind.replace(obstacle) != Some(obstacle);
        if self.parked_until.is_none() || (is_moving && spare >= HOLD_WAIT) {
            self.parked_until = Some(now + wait);
        }
        // A newer version without its effect is decided.
        self.sent_in = None;
    }

    pub fn yielding(self) -> Effect {
        Effect::Yield(self.id, self.sent_in)
    }

    pub fn failure(&self) -> Effect {
        Effect::Answer(self.id, Err(if self.sent_in.is_some() { Applied::Maybe } else { Applied::No }))
    }
}
