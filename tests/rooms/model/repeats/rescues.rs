//! The rescues of `W`. Each is an attempt with the real [`Rescue`] beside its put, and this file does what `src/node/requests/unhide.rs`
//! does around them. A replica may begin one whenever it hides a version, even while the client's attempts still run.

use quoral::quorum::consent::Vote;
use quoral::quorum::recall::Memory;
use quoral::quorum::rescue::Rescue;
use quoral::version::hlc::Stamp;

use super::cluster::{Clock, Cluster, Flaw, Step};
use super::gets::of_w;
use super::history::Write;
use super::replica::Version;
use super::setup::{Node, Rule};

/// What a rescue has besides its put.
#[derive(Debug, Clone, Hash)]
pub struct Rescuing {
    pub rescue: Rescue,
    hidden: Version,
    /// The greatest firm consent of the replica when the rescue began.
    consent: Stamp,
    is_after_rival: bool,
    /// Whether the replica has withdrawn its consents, or has crashed.
    pub is_over: bool,
}

impl Cluster {
    pub fn steps_of_rescues(&self, steps: &mut Vec<Step>) {
        let begun = self.attempts.iter().filter(|attempt| attempt.rescuing.is_some()).count();
        for node in self.present() {
            let replica = &self.replicas[node];
            if begun < self.setup.rescues && replica.is_hiding() && of_w(replica.record).is_some() {
                steps.push(Step::Rescue(node, Clock::Behind));
                if replica.clock < self.top {
                    steps.push(Step::Rescue(node, Clock::Ahead));
                }
            }
        }
        steps.extend((0..self.attempts.len()).filter(|index| self.can_uncover(*index)).map(Step::Uncover));
    }

    pub fn rescue(&mut self, me: Node, clock: Clock) {
        let replica = &self.replicas[me];
        let hidden = of_w(replica.record).expect("the replica hides a version of `W`");
        let rescuing = Rescuing {
            rescue: Rescue::new(&self.plan(me), hidden.stamp),
            hidden,
            consent: replica.known[Write::W as usize].greatest_firm().expect("a consent hides it"),
            is_after_rival: self.has_rival_ended(),
            is_over: false,
        };
        self.begin(Write::W, me, clock, Some(rescuing));
    }

    fn has_rival_ended(&self) -> bool {
        if self.setup.rival_attempts == 0 {
            return self.history.has_begun(Write::X);
        }
        self.attempts.iter().any(|attempt| attempt.write == Write::X && attempt.has_succeeded)
    }

    /// Corrects a vote for the age that the offer has named. A new owner that is told no age says that its memory is only short.
    pub fn vote_for_rescue(&self, vote: Vote) -> Vote {
        let memory = match vote.memory {
            Memory::Whole => Memory::Whole,
            Memory::Short | Memory::Lost if self.setup.keeps(Rule::RescueTrustsNoNewcomer) => Memory::Lost,
            Memory::Short | Memory::Lost => Memory::Short,
        };
        Vote { memory, ..vote }
    }

    /// This attempt is about to send its version. Linearizability allows that even after `X` has won, because `W` has not ended.
    pub fn check_revival(&mut self, index: usize) {
        let is_late = self.attempts[index].rescuing.as_ref().is_some_and(|rescuing| rescuing.is_after_rival);
        if is_late && self.stored.last().is_some_and(|newest| newest.write == Write::X) {
            self.noted_flaw = Some(Flaw::Revived);
        }
    }

    pub fn can_uncover(&self, index: usize) -> bool {
        let rescuing = self.attempts[index].rescuing.as_ref();
        rescuing.is_some_and(|rescuing| !rescuing.is_over && rescuing.rescue.final_stamp().is_some())
    }

    pub fn uncover(&mut self, index: usize) {
        let attempt = self.attempts[index].edit();
        let rescuing = attempt.rescuing.as_mut().expect("the attempt is a rescue");
        rescuing.is_over = true;
        let Rescuing { hidden, consent, .. } = *rescuing;
        self.replicas[attempt.me].edit().uncover(&self.setup, hidden, consent);
        let mut stamps =
            self.stored.iter().filter(|version| version.write == Write::W).map(|version| version.stamp);
        if stamps.any(|stamp| stamp > hidden.stamp && stamp <= consent) {
            self.noted_flaw = Some(Flaw::WithdrawnThoughStored);
        }
    }
}
