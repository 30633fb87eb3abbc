//! The words of the scripts for `src/ring/founding.rs`.
//!
//! `> map first`, `> map founding=7` and `> map founding=7 changed` set the node's cluster map. `> greeting n4` comes from
//! a node that this map does not have, unless `member` follows. `> judge` asks what the node does now.

use std::time::Duration;

use quoral::ring::founding::{Caller, Founder, FoundingStep, Origin};
use quoral::types::ids::FoundingId;
use quoral::types::time::Mono;

use super::{Scripted, name, node, options};

struct Script {
    founder: Founder,
    own: Origin,
    has_served: bool,
}

/// The node begins with the first map. `listen` is in microseconds, like the times of a script.
pub fn founder(plan: &[&str]) -> Box<dyn Scripted> {
    let listen = Duration::from_micros(options(plan)["listen"].parse().expect("a number"));
    let mut founder = Founder::new(listen, plan.contains(&"had-claimant"));
    if plan.contains(&"on-request") {
        founder = founder.on_request();
    }
    if plan.contains(&"exposed") {
        founder = founder.exposed();
    }
    Box::new(Script {
        founder: if plan.contains(&"named") { founder.of_named_cluster() } else { founder },
        own: Origin { founding: None, is_first_map: true, has_changed_nodes: false },
        has_served: plan.contains(&"has-served"),
    })
}

impl Scripted for Script {
    fn feed(&mut self, now: Mono, words: &[&str]) -> Vec<String> {
        let founding = options(words).get("founding").map(|id| FoundingId(id.parse().expect("a number")));
        let has = |word| words.contains(&word);
        let effect = match words {
            ["map", ..] if !self.own.may_become(founding) => Some("refused".to_owned()),
            ["map", ..] => {
                self.own = Origin { founding, is_first_map: has("first"), has_changed_nodes: has("changed") };
                None
            }
            ["greeting", from, ..] => {
                self.founder
                    .greeted(self.own, Caller { node: node(from), founding, is_member: has("member") });
                self.own.is_foreign(founding).then(|| "foreign".to_owned())
            }
            ["recognized"] => {
                self.founder.recognized();
                None
            }
            ["requested"] => {
                self.founder.requested();
                None
            }
            ["judge"] => {
                Some(match self.founder.judge(self.own, self.has_served, Duration::from_micros(now.0)) {
                    FoundingStep::Serve => "serve".to_owned(),
                    FoundingStep::Listen => "listen".to_owned(),
                    FoundingStep::Seek => "seek".to_owned(),
                    FoundingStep::Await => "await".to_owned(),
                    FoundingStep::Exposed => "exposed".to_owned(),
                    FoundingStep::Vote => "vote".to_owned(),
                    FoundingStep::Fetch(survivor) => format!("fetch survivor={}", name(survivor)),
                    FoundingStep::Stop(claimant) => format!("stop claimant={}", name(claimant)),
                })
            }
            ["ready?", ..] => {
                let stands_by = self.founder.stands_by(has("lost-disk"), Duration::from_micros(now.0));
                Some(if stands_by { "stands-by" } else { "starting" }.to_owned())
            }
            other => panic!("not an event of a founder: {other:?}"),
        };
        effect.into_iter().collect()
    }
}
