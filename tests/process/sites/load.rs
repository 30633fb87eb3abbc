//! Writers at each site, and a ledger of what was acknowledged to them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use quoral_client::Keyspace;
use tokio::task::JoinSet;

use super::{KEYSPACES, Site, until};

/// The last write of a key.
#[derive(Debug, Clone, Copy)]
pub struct Fact {
    pub site: &'static str,
    pub has_value: bool,
    /// By the clock of the test.
    pub acknowledged_ms: u64,
}

/// By keyspace and key. It leaves a key out while the outcome of its last write is not known.
#[derive(Clone, Default)]
pub struct Ledger(Arc<Mutex<BTreeMap<(String, String), Fact>>>);

impl Ledger {
    pub fn facts(&self) -> MutexGuard<'_, BTreeMap<(String, String), Fact>> {
        self.0.lock().expect("no panic")
    }

    /// Puts or deletes a key, and returns whether that was acknowledged.
    async fn write(&self, site: &'static str, keys: &Keyspace, key: &str, has_value: bool) -> bool {
        let name = (keys.name().to_owned(), key.to_owned());
        self.facts().remove(&name);
        let key = key.to_owned();
        let is_done =
            if has_value { keys.put(key, site).await.is_ok() } else { keys.delete(key).await.is_ok() };
        if is_done {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
            self.facts().insert(name, Fact { site, has_value, acknowledged_ms: now.as_millis() as u64 });
        }
        is_done
    }

    /// Puts or deletes the keys with these numbers in both keyspaces.
    pub async fn write_all(&self, site: &Site, numbers: std::ops::Range<u32>, has_value: bool) {
        for keys in KEYSPACES.map(|name| site.client.keyspace(name)) {
            for number in numbers.clone() {
                assert!(self.write(site.name, &keys, &format!("key/{number}"), has_value).await);
            }
        }
    }

    /// Asserts that the site has lost no value, and that no deleted key is back.
    pub async fn check(&self, site: &Site) {
        for keyspace in KEYSPACES {
            let found = site.keys(keyspace).await;
            for ((_, key), fact) in self.facts().iter().filter(|((of, _), _)| of == keyspace) {
                assert_eq!(
                    found.contains(key),
                    fact.has_value,
                    "{keyspace} {key} at {}: {fact:?}",
                    site.name
                );
            }
        }
    }
}

/// Writes to both keyspaces of one site, until it is stopped or dropped.
pub struct Load {
    writers: JoinSet<()>,
    rounds: Arc<AtomicUsize>,
    is_stopped: Arc<AtomicBool>,
}

impl Load {
    /// Each round puts a new key, deletes every second one, and overwrites a key for which all sites compete.
    pub fn start(site: &Site, ledger: &Ledger) -> Load {
        let mut load = Load { writers: JoinSet::new(), rounds: Arc::default(), is_stopped: Arc::default() };
        for keys in KEYSPACES.map(|name| site.client.keyspace(name)) {
            let (name, ledger) = (site.name, ledger.clone());
            let (rounds, is_stopped) = (load.rounds.clone(), load.is_stopped.clone());
            load.writers.spawn(async move {
                let run: u32 = rand::random();
                let mut doomed: Option<String> = None;
                for round in (0_u32..).take_while(|_| !is_stopped.load(SeqCst)) {
                    let key = format!("key/{name}/{run}/{round}");
                    let is_put = ledger.write(name, &keys, &key, true).await;
                    if let Some(key) = doomed.take() {
                        ledger.write(name, &keys, &key, false).await;
                    }
                    doomed = (is_put && round % 2 == 0).then_some(key);
                    if let Ok(found) = keys.get("key/shared").await {
                        let put = keys.put("key/shared", format!("{name} {round}"));
                        let put = if keys.name() == "siblings" { put.context(found.context) } else { put };
                        let _ = put.await;
                    }
                    rounds.fetch_add(usize::from(is_put), SeqCst);
                    // Other tests need the processors too.
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            });
        }
        load
    }

    /// Waits for some more acknowledged writes.
    pub async fn go_on(&self) {
        let goal = self.rounds.load(SeqCst) + quoral::effort::effort(10, 200);
        until(async || if self.rounds.load(SeqCst) >= goal { Ok(()) } else { Err("no writes".into()) }).await;
    }

    pub async fn stop(self) {
        self.is_stopped.store(true, SeqCst);
        self.writers.join_all().await;
    }
}
