//! Finds the key on which the scripts of a program run, if one is enough.
//!
//! A script may declare keys that it never uses. If the declared keys differ, this node first runs each script up to its first
//! command on a key. Nothing that is stored can influence the script before that, and the trial changes nothing. If the script
//! goes on to another key in its real run, the coordinator stops it, and it runs again as a transaction.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;

use super::scope::Scope;
use super::scripts;
use crate::lua;
use crate::types::error::Failure;
use crate::version::cas::program::{Program, Script, Step};

fn scripts_of(program: &mut Program) -> impl Iterator<Item = &mut Script> {
    program.steps.iter_mut().filter_map(|step| match step {
        Step::Script(script) => Some(script),
        Step::Command(_) => None,
    })
}

/// Finds the only key that the program uses, and pins its scripts to it. `None` if it uses several. `used` has the keys that it
/// uses outside of scripts. The program must declare at least one key.
pub async fn choose_key(
    scope: &Scope,
    program: &mut Program,
    mut used: BTreeSet<Bytes>,
) -> Result<Option<Bytes>, Failure> {
    scripts::resolve(scope, program).await?;
    let scripts: Vec<Script> = scripts_of(program).map(|script| script.clone()).collect();
    let now = (scope.server.node.guard().now)();
    let find = move || {
        let mut spent = Duration::ZERO;
        for script in &scripts {
            used.extend(lua::first_key(script, now, &mut spent));
            if used.len() > 1 {
                return None;
            }
        }
        used.pop_first().or_else(|| scripts.iter().find_map(|script| script.keys.first().cloned()))
    };
    let Some(key) = lua::threads::run(find).await else { return Ok(None) };
    for script in scripts_of(program) {
        lua::pin(script, &key);
    }
    Ok(Some(key))
}
