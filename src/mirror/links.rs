//! Runs a link for each keyspace that lists a site.
//!
//! A link with a permanent error stops without the others, and is tried again later. The mirror ends when no link is running.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::sleep;

use super::end::End;
use super::error::{EndError, MirrorError};
use super::link::{Link, Shared, persist};
use super::survey::Survey;
use crate::feed::linking::{Mismatch, check_link, check_pair, check_shared};
use crate::proto;
use crate::ring::layout::DEFAULT_KEYSPACE;

/// The interval at which the mirror looks for new links, and checks that the sites still share no node id.
const CHECK_EVERY: Duration = Duration::from_secs(10);

/// Which links a mirror serves.
#[derive(Debug, Clone, Copy)]
pub struct Selector<'a> {
    /// The name of the other site.
    pub site: &'a str,
    /// `None` means each keyspace that lists the site.
    pub keyspace: Option<&'a str>,
}

impl Selector<'_> {
    /// The links that this mirror is for. There is at least one.
    pub fn links<'a>(&self, ours: &'a Survey) -> Result<Vec<&'a proto::SiteStatus>, MirrorError> {
        let all: Vec<_> = ours.status.sites.iter().filter(|site| site.name == self.site).collect();
        if self.keyspace.is_some() || all.is_empty() {
            return Ok(vec![ours.listed(self.keyspace.unwrap_or(DEFAULT_KEYSPACE), self.site)?]);
        }
        Ok(all)
    }
}

fn in_keyspace<E: EndError>(keyspace: &str, error: E) -> E {
    error.about(&format!("keyspace {keyspace:?}"))
}

/// Before a link first runs, both sites must list the same third sites. Later they may differ, because a site is removed
/// from one cluster at a time.
fn open<'a, E: End>(
    shared: &'a Shared<E>,
    listed: &proto::SiteStatus,
    [ours, theirs]: &[Survey; 2],
) -> Result<Link<'a, E>, Mismatch> {
    let (here, there) =
        (ours.view(&listed.keyspace, &listed.own_name), theirs.view(&listed.keyspace, &listed.name));
    let link = Link::new(shared, listed.clone());
    check_link(&here, &there)?;
    if !link.has_begun() {
        check_shared(&here, &there).and(check_shared(&there, &here))?;
    }
    Ok(link)
}

async fn survey<E: End>(shared: &Shared<E>, after: Duration) -> Result<[Survey; 2], E::Error> {
    sleep(after).await;
    let both = async || tokio::try_join!(shared.ends[0].survey(), shared.ends[1].survey());
    persist("asking the sites", shared.note, both).await.map(Into::into)
}

/// Copies until no link is left that works, and returns the error of the last one.
pub async fn run<E: End>(shared: &Shared<E>, selector: Selector<'_>) -> Result<(), E::Error> {
    let mut links = FuturesUnordered::new();
    let mut running = BTreeMap::new();
    let mut told = BTreeSet::new();
    let mut next = Box::pin(survey(shared, Duration::ZERO));
    loop {
        let mut failures: Vec<E::Error> = Vec::new();
        tokio::select! {
            Some((link, ended)) = links.next() => {
                let keyspace: String = running.remove(&link).unwrap_or_default();
                if let Err(error) = ended {
                    failures.push(in_keyspace(&keyspace, error));
                }
            }
            both = &mut next => {
                let both = both?;
                next = Box::pin(survey(shared, CHECK_EVERY));
                let wanted = match selector.links(&both[0]) {
                    // A node with a stale map may omit a running link. If the link was really removed, its next call fails.
                    Err(_) if !running.is_empty() => Vec::new(),
                    wanted => wanted?,
                };
                for listed in wanted {
                    let (id, keyspace) = (listed.link, &listed.keyspace);
                    if running.contains_key(&id) {
                        let (here, there) = (both[0].view("", &listed.own_name), both[1].view("", &listed.name));
                        check_pair(&here, &there).map_err(MirrorError::Mismatch)?;
                        continue;
                    }
                    match open(shared, listed, &both).map_err(MirrorError::Mismatch) {
                        Ok(link) => {
                            running.insert(id, keyspace.clone());
                            links.push(async move { (id, link.run().await) });
                        }
                        Err(error) => failures.push(in_keyspace(keyspace, error.into())),
                    }
                }
            }
        }
        let last = failures.pop_if(|_| running.is_empty());
        for error in failures {
            if told.insert(error.to_string()) {
                (shared.note)(&format!("mirror: {error}"));
            }
        }
        last.map_or(Ok(()), Err)?;
    }
}
