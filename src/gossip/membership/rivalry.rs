//! What the membership machine does about another process with its node id. `src/gossip/rival.rs` has the rules.

use std::cmp::Ordering;
use std::net::SocketAddr;
use std::time::Duration;

use foca::Identity as _;

use super::{Effect, Membership};
use crate::gossip::identity::Identity;
use crate::gossip::packet::{self, Challenge, Packet};
use crate::types::time::Mono;

impl Membership {
    /// `is_elder` makes the message an answer.
    pub(super) fn challenge(
        &self,
        now: Mono,
        to: SocketAddr,
        is_elder: Option<bool>,
        effects: &mut Vec<Effect>,
    ) {
        let age_us = now.micros_since(self.started);
        let challenge = Challenge { from: *self.identity(), age_us, claim: self.rivals.claim, is_elder };
        effects.push(Effect::Send { to, bytes: packet::seal(self.cluster, &Packet::Challenge(challenge)) });
    }

    pub(super) fn on_challenge(
        &mut self,
        now: Mono,
        source: SocketAddr,
        rival: &Challenge,
        effects: &mut Vec<Effect>,
    ) {
        let own = *self.identity();
        if !own.is_rival(&rival.from) {
            return;
        }
        let is_elder = match rival.is_elder {
            Some(is_rival_elder) => !is_rival_elder,
            None => {
                let is_elder = (now.micros_since(self.started), own.nonce) > (rival.age_us, rival.from.nonce);
                self.challenge(now, source, Some(is_elder), effects);
                is_elder
            }
        };
        let prevails = match self.rivals.claim.compare(&rival.claim) {
            Ordering::Equal => is_elder,
            unequal => unequal.is_gt(),
        };
        if prevails {
            effects.push(Effect::Rival(rival.from));
            self.outrank(now, &rival.from);
        } else {
            self.stop(Effect::Duplicate(rival.from), effects);
        }
    }

    /// Must be called when another node reports a different process with this node's id. That process may be
    /// an earlier one that has ended, or a second live one.
    pub(super) fn suspect_rival(
        &mut self,
        now: Mono,
        rival: Identity,
        live: bool,
        effects: &mut Vec<Effect>,
    ) {
        let own = *self.identity();
        if !own.is_rival(&rival) {
            return;
        }
        let wins = rival.win_addr_conflict(&own);
        let age = Duration::from_micros(now.micros_since(self.started));
        if rival.address == own.address || !live {
            // No other live process can have the address of this process, and a process that others believe
            // to be dead needs no further check. So the other process is an earlier one.
            if wins {
                self.outrank(now, &rival);
            }
        } else if self.rivals.is_worth_a_call(&rival, wins, age) {
            self.rivals.call(rival, now);
            self.call_rival(now, effects);
        }
    }

    /// Sends the next message to the rival (another process with the same node id). If the rival has not
    /// answered any message, it counts as ended.
    pub(super) fn call_rival(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        if let Some(to) = self.rivals.next_call(now) {
            self.challenge(now, to, None, effects);
        } else if let Some(silent) = self.rivals.silent(now) {
            self.outrank(now, &silent);
            self.call_seeds(now, effects);
        }
    }

    /// Takes a new identity that wins over that of the rival (another process with the same node id).
    fn outrank(&mut self, now: Mono, rival: &Identity) {
        self.rivals.settle(rival);
        let own = *self.identity();
        if rival.win_addr_conflict(&own) {
            self.rejoined = Some(now);
            self.swim.change_identity(own.above(rival));
        }
    }
}
