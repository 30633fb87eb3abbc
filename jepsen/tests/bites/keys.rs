//! Checks that `key` replaces the cluster key, and that the search for secrets finds planted ones.
//!
//! Stand-ins speak no TLS, so these are real nodes: `QUORAL_BINARY`, or the binary that `cargo test` has built.

use std::error::Error;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use quoral_client::{Client, Credentials, RetryPolicy};
use quoral_jepsen::cluster::{Cluster, Isolation, Options, READY_WITHIN};
use rand::SeedableRng as _;
use rand::rngs::StdRng;

use crate::world::{ensure, nemesis, report};

/// Runs the check. Returns how many failed.
pub async fn all() -> usize {
    let built = std::env::current_exe().ok().and_then(|own| Some(own.parent()?.with_file_name("quoral")));
    let Some(binary) =
        std::env::var_os("QUORAL_BINARY").map(PathBuf::from).or(built.filter(|path| path.exists()))
    else {
        eprintln!("SKIPPED key: quoral is not built, and QUORAL_BINARY is not set");
        return 0;
    };
    let began = Instant::now();
    let result = check(binary).await.map_err(|error| error.to_string());
    usize::from(!report("key", began.elapsed(), result))
}

async fn check(binary: PathBuf) -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let options = Options::new(binary, dir.path().to_owned());
    let mut cluster =
        Cluster::start(Options { nodes: 3, isolation: Isolation::Loopback, secure: true, ..options }).await?;
    let secrets = cluster.secrets().ok_or("the cluster has no key")?.clone();
    let old_file = dir.path().join("old.key");
    std::fs::copy(secrets.key_file(), &old_file)?;
    let endpoint = cluster.endpoints().remove(0);
    let connect = |credentials| {
        Client::builder()
            .endpoints([&endpoint])
            .retries(RetryPolicy::NEVER)
            .credentials(credentials)
            .connect()
    };
    connect(Credentials::new().key_file(&old_file)).await?;
    ensure(connect(Credentials::new()).await.is_err(), || "plain text is accepted".into())?;
    let worker = cluster.add_worker("default").await?;
    let old = cluster.key_ids(0).await?;

    cluster.kill(2).await;
    nemesis("key").start(&mut cluster, &mut StdRng::seed_from_u64(1)).await?;
    let end = Instant::now() + READY_WITHIN;
    while !cluster.rotation_refusal().contains("n3 does not answer") {
        ensure(cluster.is_rotating() && Instant::now() < end, || {
            format!("no step waits for the dead node: {}", cluster.rotation_refusal())
        })?;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.start_node(2).await?;
    cluster.complete_rotation(READY_WITHIN).await?;
    for node in cluster.members() {
        let new = cluster.key_ids(node).await?;
        ensure(old.len() == 1 && new.len() == 1 && new != old, || format!("{old:?} became {new:?}"))?;
    }
    let with_old_key = Credentials::new().ca_file(secrets.ca_file()).key_file(&old_file);
    ensure(connect(with_old_key).await.is_err(), || "the old key is still accepted".into())?;
    connect(worker).await?;

    let leaks = cluster.leaks().await?;
    ensure(leaks.is_empty(), || format!("secrets are in {leaks:?}"))?;
    let planted = [cluster.nodes()[0].log(), cluster.nodes()[1].data().join("storage").join("planted")];
    cluster.kill_many(&[0, 1]).await;
    std::fs::copy(secrets.key_file(), &planted[0])?;
    std::fs::write(&planted[1], [&[0xff, 0][..], &std::fs::read(old_file)?].concat())?;
    let leaks = cluster.leaks().await?;
    ensure(leaks == planted, || format!("keys were planted in {planted:?}, and found in {leaks:?}"))?;
    Ok(cluster.stop().await?)
}
