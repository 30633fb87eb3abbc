//! The keyspace that a measurement writes to, and how it is cleaned up.
//!
//! Unless the user names a keyspace, the measurement creates one with a random name, and drops it at the end.
//! In a keyspace of the user it deletes the rows that it wrote. It does so after Ctrl-C and after an error,
//! too. Only a measurement that is killed leaves its keyspace behind; the next one tells the user about it.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use quoral_client::{Code, NewKeyspace, Op, proto};

use super::plan::Plan;
use super::run;
use super::way::Way;
use crate::cli::client::routed;
use crate::cli::global::Global;
use crate::cli::output::{CliError, Exit, note};
use crate::cli::progress::thousands;

/// The beginning of the names that measurements give to their own keyspaces. Eight hexadecimal digits follow.
const OWN: &str = "bench-";
/// How long it may take to create or drop a keyspace. The nodes may still be busy with the measured requests.
const CHANGED_WITHIN: Duration = Duration::from_secs(30);

/// The keyspace that a measurement writes to.
pub struct BenchKeyspace {
    /// The name of the keyspace.
    pub keyspace: String,
    /// Whether the measurement creates the keyspace. Otherwise the keyspace belongs to the user.
    pub is_own: bool,
    /// Whether the measurement may have written something that must be removed at the end.
    is_in_use: Cell<bool>,
}

/// Whether a keyspace has a name that `bench` could have chosen.
fn is_named_as_own(keyspace: &str) -> bool {
    let digits = keyspace.strip_prefix(OWN).unwrap_or_default();
    digits.len() == 8 && digits.bytes().all(|b| b.is_ascii_digit() || (b'a'..=b'f').contains(&b))
}

impl BenchKeyspace {
    /// Chooses the keyspace: the one that the user named, or a new one with a random name.
    pub fn choose(named: Option<&str>) -> BenchKeyspace {
        let own = || format!("{OWN}{:08x}", rand::random::<u32>());
        let keyspace = named.map_or_else(own, str::to_owned);
        BenchKeyspace { keyspace, is_own: named.is_none(), is_in_use: Cell::new(named.is_some()) }
    }

    /// Creates the keyspace, unless it belongs to the user. Returns when the nodes know the keyspace.
    pub async fn prepare(&self, global: &Global) -> Result<(), CliError> {
        if !self.is_own {
            return Ok(());
        }
        let client = routed(&global.endpoints, CHANGED_WITHIN, &global.access()?)?;
        for left in client.keyspaces().await?.iter().filter(|info| is_named_as_own(&info.name)) {
            let name = &left.name;
            note(format!(
                "bench: keyspace {name:?} belongs to another bench run. If none is running, drop it: \
                 quoral keyspace drop {name} --yes"
            ));
        }
        self.is_in_use.set(true);
        let made = client.create_keyspace(NewKeyspace::lww(&*self.keyspace)).await;
        self.is_in_use.set(!made.as_ref().is_err_and(quoral_client::Error::surely_not_applied));
        Ok(made.map(drop)?)
    }

    /// Cleans up after the measurement: drops the keyspace that `bench` has made, or deletes the rows that it
    /// wrote to a keyspace of the user.
    pub async fn tidy_up(&self, global: &Global, plan: &Arc<Plan>) -> Result<(), CliError> {
        if !self.is_in_use.get() {
            return Ok(());
        }
        if self.is_own {
            return self.drop_own(global).await;
        }
        let rows = (0..plan.records()).filter(|record| plan.may_exist(*record)).count();
        if rows == 0 {
            return Ok(());
        }
        note(format!("bench: deleting {} rows from keyspace {:?}", thousands(rows as u64), self.keyspace));
        // Unlike the requests of the measurement, these are sent again if they fail.
        let client = routed(&global.endpoints, global.timeout(), &global.access()?)?;
        let ways = [Way { keyspace: client.keyspace(&*self.keyspace), stream: None }];
        match run::delete_written(plan, &ways).await.ok_or_else(|| self.denied())? {
            0 => Ok(()),
            failed => Err(CliError::new(
                Exit::Unavailable,
                format!(
                    "bench: {failed} of {rows} rows could not be deleted from keyspace {:?}; their keys \
                     begin with \"bench-\"",
                    self.keyspace
                ),
            )),
        }
    }

    /// The error for a user who may not write or delete the rows.
    pub fn denied(&self) -> CliError {
        let text = format!(
            "bench: needs the rights `read` and `write` on keyspace {:?}, for keys that begin with \"bench-\". `quoral \
             whoami` shows yours",
            self.keyspace
        );
        CliError::new(Exit::Denied, text)
    }

    async fn drop_own(&self, global: &Global) -> Result<(), CliError> {
        // The usual client of a command gives up as soon as each endpoint has refused. For the cleanup this
        // client is used instead, because it retries for longer.
        let client = global.access()?.builder().endpoints(&global.endpoints).timeout(CHANGED_WITHIN);
        let client = client.connect_lazy()?;
        let request = proto::DropKeyspaceRequest { name: self.keyspace.clone(), ..Default::default() };
        let send = |attempt: quoral_client::Attempt| {
            let request = request.clone();
            async move { attempt.cluster().drop_keyspace(attempt.request(request)).await }
        };
        // Nobody else has a keyspace of this name, so dropping it twice does the same as dropping it once.
        match client.call(Op::NamedWrite, send).await {
            // The keyspace was not created yet, or an earlier attempt has dropped it already.
            Err(error) if error.code == Code::NotFound => Ok(()),
            Err(error) => {
                let error = CliError::from(error);
                Err(CliError { message: format!("{}; dropping it failed: {error}", self.left()), ..error })
            }
            Ok(_) => Ok(()),
        }
    }

    /// The message that says which data is left after a failed cleanup, and how to remove it.
    pub fn left(&self) -> String {
        let name = &self.keyspace;
        if self.is_own {
            format!("bench: keyspace {name:?} still exists; drop it: quoral keyspace drop {name} --yes")
        } else {
            format!(
                "bench: the written rows are still in keyspace {name:?}; their keys begin with \"bench-\""
            )
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_own_keyspace_is_known_by_its_name_and_a_users_is_not() {
        let own = BenchKeyspace::choose(None);
        assert!(own.is_own && is_named_as_own(&own.keyspace), "{}", own.keyspace);
        assert_ne!(own.keyspace, BenchKeyspace::choose(None).keyspace);
        for name in ["default", "bench", "bench-", "bench-results", "bench-0123456", "bench-012345678"] {
            assert!(!is_named_as_own(name), "{name}");
            let named = BenchKeyspace::choose(Some(name));
            assert_eq!((&*named.keyspace, named.is_own), (name, false));
        }
    }
}
