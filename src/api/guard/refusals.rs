//! The errors for callers that are refused. A client does not repeat a refused request. So a node whose cluster map may lack a new login
//! or right answers with another error, after which the client asks another node.

use super::{Guard, event};
use crate::security::login::{Caller, Identity, NoLogin};
use crate::telemetry::audit::Event;
use crate::types::error::{Cause, Failure};

impl Guard {
    /// Logs a login that has failed, and makes the error for the caller.
    pub fn refuse_login(&self, caller: &Caller, why: &NoLogin) -> Failure {
        self.audit.refuse(caller.address, event(Identity::Anonymous, caller, "login"), why.to_string());
        if matches!(why, NoLogin::UnknownToken | NoLogin::UnknownUser(_) | NoLogin::UnknownAccessKey)
            && (self.may_be_behind)()
        {
            let state = "starting or cut off, and does not know this login: it is new, revoked or wrong";
            return Failure::early(Cause::NotServing(state.into()));
        }
        Failure::early(Cause::NoLogin(why.to_string()))
    }

    pub(super) fn deny(&self, caller: &Caller, event: Event, lacks: &str) -> Failure {
        let why =
            format!("user {:?} lacks the right {lacks}; `quoral whoami` shows the user's rights", event.who);
        self.audit.refuse(caller.address, event, format!("lacks the right {lacks}"));
        self.unless_behind(Failure::early(Cause::Denied(why)))
    }

    /// Passes on a refusal that rests on the cluster map, unless this node knows that its map may be old. It asks no other node.
    pub fn unless_behind(&self, refusal: Failure) -> Failure {
        if (self.may_be_behind)() { refusal.by_old_map("starting or cut off") } else { refusal }
    }
}
