//! The shopping cart of the Dynamo paper: two devices add items to one cart on two sides of a network
//! partition, and after the partition has healed the cart has both items.
//!
//! ```sh
//! cargo build --release
//! cargo run --release -p quoral-client --example cart
//! ```
//!
//! The example starts four nodes of its own. A real partition needs root, so the example imitates one: while
//! the two nodes of one side run, the two nodes of the other side are stopped. So neither side learns what
//! the other one does. The keyspace is `sloppy`, so each side accepts writes although it has too few home
//! replicas of the cart. The keyspace keeps `siblings`, so no version of the cart is lost.
//!
//! As in the paper, the cart is one list, so a merge would bring a removed item back. docs/modelling.md has a cart without that fault.

mod nodes;

use std::collections::BTreeSet;
use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

use nodes::Nodes;
use quoral_client::{Client, Found, Keyspace, Level, NewKeyspace, Op, RetryPolicy, proto};

/// The numbers of the two nodes that the phone can reach.
const PHONE_SIDE: [usize; 2] = [0, 1];
/// The numbers of the two nodes that the laptop can reach.
const LAPTOP_SIDE: [usize; 2] = [2, 3];

/// The items in the cart: the union of all its versions, so an item that any device has added is there.
fn items(found: &Found) -> BTreeSet<String> {
    let lines = |value| String::from_utf8_lossy(value).lines().map(str::to_owned).collect::<Vec<_>>();
    found.values().flat_map(|value| lines(value)).collect()
}

/// Adds an item to the cart as this device sees it.
async fn add(carts: &Keyspace, item: &'static str) -> Result<(), quoral_client::Error> {
    let with_item = move |found: &Found| {
        let mut items = items(found);
        items.insert(item.to_owned());
        items.into_iter().collect::<Vec<_>>().join("\n")
    };
    let written = carts.update("cart:42", with_item).await?;
    println!(
        "  added {item}: {} of {} acknowledgements, sloppy: {}",
        written.acks, written.w, written.sloppy
    );
    Ok(())
}

/// Waits until the fallbacks have delivered all hints to the home replicas.
async fn wait_for_hints(client: &Client) -> Result<(), Box<dyn Error>> {
    loop {
        let hints = client.call(Op::Read, |attempt| async move {
            let mut cluster = attempt.cluster();
            cluster.hints(proto::HintsRequest {}).await
        });
        let hints = hints.await?;
        if hints.silent.is_empty() && hints.logs.iter().all(|log| log.hints == 0) {
            return Ok(());
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// A client that knows the nodes of one side only.
fn device(base_port: u16, side: [usize; 2]) -> Result<Client, quoral_client::Error> {
    let endpoints = side.map(|node| nodes::address(base_port, node));
    // Nodes that have just started refuse requests for a while. So only the timeout limits the retries.
    let patient = RetryPolicy { attempts: u32::MAX, ..RetryPolicy::default() };
    let timeout = Duration::from_secs(30);
    Client::builder().endpoints(endpoints).timeout(timeout).retries(patient).connect_lazy()
}

/// Runs the example with the server at `binary`, and returns what is in the cart at the end. The nodes use
/// ports from `base_port` on.
pub async fn run(binary: &Path, base_port: u16) -> Result<BTreeSet<String>, Box<dyn Error>> {
    let mut nodes = Nodes::start(binary, base_port, 4)?;
    let phone = device(base_port, PHONE_SIDE)?;
    let laptop = device(base_port, LAPTOP_SIDE)?;
    println!("Four nodes run. The keyspace is sloppy and keeps siblings.");
    phone.ensure_keyspace(NewKeyspace::siblings("carts").sloppy(true)).await?;
    let phone_carts = phone.keyspace("carts");
    let laptop_carts = laptop.keyspace("carts");
    phone_carts.put("cart:0", "all nodes are there").w(Level::All).sloppy(false).await?;

    println!("Two nodes are cut off. The phone adds milk through the other two.");
    nodes.stop(&LAPTOP_SIDE);
    add(&phone_carts, "milk").await?;
    println!("The laptop is on the other side, where the milk is not known. It adds eggs.");
    nodes.stop(&PHONE_SIDE);
    nodes.run(&LAPTOP_SIDE)?;
    add(&laptop_carts, "eggs").await?;

    println!("The partition heals.");
    nodes.run(&PHONE_SIDE)?;
    wait_for_hints(&phone).await?;
    for (name, carts) in [("phone", &phone_carts), ("laptop", &laptop_carts)] {
        // The home replicas have everything now, so an ordinary quorum of them is enough.
        let found = carts.get("cart:42").sloppy(false).await?;
        println!("  the {name} sees {:?} in {} versions", items(&found), found.siblings.len());
    }
    println!("The next device that adds something merges the versions.");
    add(&phone_carts, "bread").await?;
    let found = laptop_carts.get("cart:42").await?;
    println!("  the laptop sees {:?} in {} version", items(&found), found.siblings.len());
    Ok(items(&found))
}

/// The server's binary: `QUORAL_BINARY`, or the one that was built in the same directory as this example.
#[allow(dead_code, reason = "a test includes this file and has a binary of its own")]
fn binary() -> Result<PathBuf, Box<dyn Error>> {
    if let Some(path) = std::env::var_os("QUORAL_BINARY") {
        return Ok(path.into());
    }
    let example = std::env::current_exe()?;
    let built = example.ancestors().nth(2).map(|profile| profile.join("quoral"));
    built.filter(|path| path.exists()).ok_or_else(|| {
        "there is no quoral binary beside this example: run cargo build, or set QUORAL_BINARY".into()
    })
}

#[allow(dead_code, reason = "a test includes this file and calls `run`")]
#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    run(&binary()?, 17_400).await?;
    Ok(())
}
