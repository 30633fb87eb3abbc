//! Moves stock from a shelf into orders. Each order is one transaction, so no mug is lost or sold twice.
//!
//! ```sh
//! cargo run -p quoral-client --example order -- 127.0.0.1:7400 127.0.0.1:7410
//! ```

use quoral_client::{Action, Client, Credentials, NewKeyspace};

const SHELF: &str = "shelf:mug";
const ORDERS: [&str; 3] = ["order:1", "order:2", "order:3"];

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let builder = Client::builder().endpoints(std::env::args().skip(1));
    let client = builder.credentials(Credentials::from_env()).connect().await?;
    client.ensure_keyspace(NewKeyspace::cas("shop")).await?;
    let shop = client.keyspace("shop");
    let reset = shop.transact().put(SHELF, "5").actions(ORDERS.map(Action::delete)).await?;
    assert!(reset.applied, "a transaction without conditions is not refused");

    for order in ORDERS {
        let take = Action::add(SHELF, -2).min(0);
        let place = Action::put(order, "2").if_absent();
        let done = shop.transact().action(take).action(place).await?;
        if done.applied {
            println!("{order} is placed, {} left", done.results[0].number);
        } else if done.results[0].failed {
            println!("{order} is refused: too few mugs");
        } else {
            println!("{order} exists already");
        }
    }

    let mut mugs = 0;
    let values = shop.transact_get().key(SHELF).keys(ORDERS).await?;
    for current in values.into_iter().flatten() {
        mugs += str::from_utf8(&current.value)?.parse::<i64>()?;
    }
    println!("{mugs} mugs in all");
    Ok(())
}
