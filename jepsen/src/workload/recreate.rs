//! A keyspace that is dropped and created again under the same name, again and again, while clients write to
//! it.
//!
//! Only one client drops and creates the keyspace, through one node. Then it asks each node which keyspace it
//! knows.

use rand::RngExt as _;

use super::keys::Keys;
use super::settings::{Settings, Work, Workload};
use super::worker::Worker;
use super::{reads, register};
use crate::checker::{Checker, Convergence, Lives, NeverFromNowhere};
use crate::client::Answer;
use crate::edn::Edn;

/// The number of the client that drops and creates the keyspace.
const MAKER: u64 = 0;
/// In how many of its steps that client does so.
const RECREATE_SHARE: f64 = 0.05;
/// How often it tries to create the keyspace.
const ATTEMPTS: usize = 8;

/// `recreate`: reads and writes in a keyspace that is dropped and created again.
pub struct Recreate;

/// Asks the current node for the id of the keyspace. Each new keyspace has another id.
async fn learn(worker: &mut Worker) {
    worker.invoke("learn", 0, Edn::Nil, &[]);
    let answer = worker.keyspace_id().await;
    let id = match &answer {
        Answer::Ok(Some(id)) => Edn::from(u64::from(*id)),
        _ => Edn::Nil,
    };
    worker.complete("learn", 0, id, &answer, &[]);
}

/// Creates the keyspace, unless it exists. After a failure it tries again through another node.
async fn create(worker: &mut Worker) {
    for _ in 0..ATTEMPTS {
        worker.invoke("create", 0, Edn::Nil, &[]);
        let answer = worker.create_keyspace("lww").await;
        let id = match &answer {
            Answer::Ok(id) => Edn::from(u64::from(*id)),
            _ => Edn::Nil,
        };
        worker.complete("create", 0, id, &answer, &[]);
        match answer {
            Answer::Ok(_) => return,
            Answer::Fail(why) if why.contains("AlreadyExists") => return,
            _ => worker.hop(),
        }
    }
}

async fn drop_and_create(worker: &mut Worker) {
    worker.hop();
    worker.invoke("drop", 0, Edn::Nil, &[]);
    let answer = worker.drop_keyspace().await;
    worker.complete("drop", 0, Edn::Nil, &answer, &[]);
    create(worker).await;
    for node in worker.nodes() {
        worker.go(node);
        learn(worker).await;
    }
}

impl Workload for Recreate {
    fn settings(&self) -> Settings {
        let settings = Settings::lww(
            "recreate",
            "lww: a keyspace that is dropped and created again under its name",
            Keys::new(5, 100, 400),
        );
        Settings { drops_keyspace: true, ..settings }
    }

    fn step<'a>(&'a self, worker: &'a mut Worker, key: u64) -> Work<'a, ()> {
        Box::pin(async move {
            match worker.rng.random_range(0..100) {
                _ if worker.thread == MAKER && worker.rng.random_bool(RECREATE_SHARE) => {
                    drop_and_create(worker).await;
                }
                0..2 => learn(worker).await,
                2..50 => reads::read(worker, key, register::record_read).await,
                _ => register::write(worker, key, &[]).await,
            }
        })
    }

    fn final_read<'a>(&'a self, worker: &'a mut Worker, key: u64, node: usize) -> Work<'a, bool> {
        Box::pin(async move {
            if key == 0 {
                // The run may have ended between a drop and the next creation.
                worker.go(node);
                create(worker).await;
                worker.go(node);
                learn(worker).await;
            }
            reads::final_read(worker, key, node, register::record_read).await
        })
    }

    fn checkers(&self) -> Vec<Box<dyn Checker>> {
        vec![Box::new(Lives), Box::new(NeverFromNowhere), Box::new(Convergence)]
    }
}
