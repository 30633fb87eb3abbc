//! The changes that backups save, in a real folder. The backups here are written by hand.

mod choosing;
mod cuts;
mod deleting;
mod refusals;

use quoral::types::ids::LogId;
use quoral::types::time::WallMs;
use quoral_cli::backup::catalog::{Catalog, Selection};
use quoral_cli::backup::error::BackupError;
use quoral_cli::backup::manifest::{FORMAT, Manifest, Moment, Saved, SavedChanges, Tip};
use quoral_cli::backup::names::{ChainKind, ChainName, ManifestName};
use quoral_cli::backup::observer::{Observer, TaskProgress};
use quoral_cli::backup::segment::{Draft, Event};
use quoral_cli::backup::store::Store;
use serde_json::json;

struct Silent;

impl Observer for Silent {
    fn note(&self, _: &str) {}

    fn begin(&self, _: &'static str) -> Box<dyn TaskProgress> {
        Box::new(Silent)
    }
}

impl TaskProgress for Silent {
    fn advance(&mut self, _: &str, _: f64) {}
}

struct Place {
    store: Store,
    dir: tempfile::TempDir,
}

fn chain(backup: u32, keyspace: &str, kind: ChainKind) -> ChainName {
    ChainName { backup, began: WallMs(0), nonce: backup, label: keyspace.into(), kind }
}

/// A whole backup of an empty `cas` keyspace. It has a history if there is a `range`.
fn saved(backup: u32, keyspace: &str, range: Option<(u64, u64)>) -> Saved {
    let settings = json!({
        "conflicts": "cas", "n": 3, "r": 2, "w": 2, "sloppy": false, "ttl_ms": 0, "audit": "off", "feed": false,
    });
    Saved {
        name: keyspace.into(),
        settings: serde_json::from_value(settings).expect("settings"),
        mark_ms: WallMs(100 * u64::from(backup)),
        chain: chain(backup, keyspace, ChainKind::Records),
        tip: Tip::default(),
        incremental: false,
        records: 0,
        bytes: 0,
        whole: Some(true),
        changes: range.map(|(after, until)| SavedChanges {
            log: LogId(1),
            after: Moment::at(WallMs(after)),
            until: Moment::at(WallMs(until)),
            clock_steps: Vec::new(),
            doubts: Vec::new(),
            max_skew_ms: None,
            chain: chain(backup, keyspace, ChainKind::Changes),
            tip: Tip::default(),
        }),
    }
}

/// A complete backup, which ends at a hundred times its number.
fn manifest(number: u32, keyspaces: Vec<Saved>) -> Manifest {
    Manifest {
        format: FORMAT,
        number,
        ended_ms: WallMs(100 * u64::from(number)),
        cluster: "c".into(),
        complete: true,
        keyspaces,
        users: None,
        left_out: Vec::new(),
        job: None,
    }
}

impl Place {
    fn new() -> Place {
        let dir = tempfile::tempdir().expect("a directory");
        Place { store: Store::open(dir.path(), false).expect("a folder"), dir }
    }

    async fn add(&self, manifest: Manifest) -> ManifestName {
        let (name, bytes) = manifest.encode();
        self.store.write(&name.path(), bytes).await.expect("written");
        name
    }

    /// Writes the only file of a chain.
    async fn write(&self, chain: &ChainName, events: &[Event<'_>]) -> Tip {
        let mut draft = Draft::default();
        for event in events {
            draft.push(*event);
        }
        let (name, bytes) = draft.encode(Tip::default(), WallMs(0)).expect("small");
        let tip = Tip { segment: Some(name), stored_bytes: bytes.len() as u64, ..Tip::default() };
        self.store.write(&chain.path_of(name), bytes).await.expect("written");
        tip
    }

    async fn select(&self, only: Option<&str>, at: u64) -> Result<(ManifestName, Selection), BackupError> {
        Catalog::list(&self.store).await?.select(only, Some(WallMs(at)), &Silent).await
    }
}
