//! Stores what a read has found on a replica that lacks it.

use std::sync::Arc;

use super::{Repair, RunningRead};
use crate::node::requests::Coordinator;
use crate::node::requests::read_news::{News, Reading, Stored};
use crate::node::store::job::{Incoming, Job, Origin};
use crate::quorum::read::Event;
use crate::replica::apply::ApplyOutcome;
use crate::replica::partition_copies::Condition;
use crate::rpc::link::NotSent;
use crate::rpc::messages::owners::BasedOn;
use crate::rpc::messages::records::{Store, StoreAnswer, StoreReason};
use crate::storage::schema::StoredKey;
use crate::types::error::Cause;
use crate::types::ids::NodeId;
use crate::version::codec;
use crate::version::record::Record;

impl<R: Reading> RunningRead<R> {
    /// An event comes when all records are stored, or when one could not be stored.
    pub(super) fn repair(
        &mut self,
        node: &Coordinator,
        replica: NodeId,
        generation: u32,
        stores: Vec<(StoredKey, Arc<Record>)>,
    ) {
        assert!(
            !stores.is_empty(),
            "the read would wait for ever for the end of a repair that stores nothing"
        );
        // The time of the loop's turn may be old, for example after a pause of the process.
        if node.clock.mono() > self.until {
            return self.events.push(Event::RepairFailed(replica, generation));
        }
        let number = self.repairs.len();
        self.repairs.push(Repair { replica, generation, left: stores.len() });
        for (key, record) in stores {
            if replica == node.me {
                self.store_here(node, number, key, record);
            } else if self.store_there(node, number, &key, &record).is_err() {
                return self.events.push(Event::RepairFailed(replica, generation));
            }
        }
    }

    /// Returns the function that reports on one record. It counts the record even if the read has ended by then.
    fn reporter(&self, node: &Coordinator, number: usize) -> impl FnOnce(Stored) + use<R> {
        let address = self.address.clone();
        let metrics = node.metrics.clone();
        move |stored| {
            if let Stored::Yes = stored {
                metrics.read_repair_records.inc();
            }
            address.send(News::Stored(number, stored));
        }
    }

    fn store_here(&self, node: &Coordinator, number: usize, key: StoredKey, record: Arc<Record>) {
        let incoming = Incoming {
            storage_key: key.storage_key.into(),
            bytes: codec::encode_record(&record).into(),
            record,
            origin: if R::REPAIRS == StoreReason::Read { Origin::Read } else { Origin::Copy },
            old_hint: None,
            entry: None,
        };
        let report = self.reporter(node, number);
        let done = move |result| {
            report(match result {
                Ok(ApplyOutcome::Superseded(_)) => Stored::Outdated,
                Ok(_) => Stored::Yes,
                Err(cause) => Stored::FailedHere(cause),
            });
        };
        let (tree, owners) = self.reading.tree_and_owners();
        node.committer.submit_if(Condition::Counts(tree, owners.epoch), Job::Apply(incoming, Box::new(done)));
    }

    fn store_there(
        &self,
        node: &Coordinator,
        number: usize,
        key: &StoredKey,
        record: &Record,
    ) -> Result<(), NotSent> {
        let (_, owners) = self.reading.tree_and_owners();
        let store =
            BasedOn { owners, request: Store::new(key, codec::encode_record(record).into(), R::REPAIRS) };
        let report = self.reporter(node, number);
        let metrics = node.metrics.clone();
        node.links.ask_then(self.repairs[number].replica, store, Some(self.until), move |heard| {
            metrics.read_repair_bytes.inc_by(u64::try_from(heard.bytes).unwrap_or(0));
            report(match heard.answer {
                Ok(StoreAnswer::Superseded(_)) => Stored::Outdated,
                Ok(StoreAnswer::Stored { .. }) => Stored::Yes,
                Err(why) => Stored::FailedThere(why),
            });
        })
    }

    pub(super) fn stored(&mut self, number: usize, stored: Stored) {
        let Repair { replica, generation, ref mut left } = self.repairs[number];
        let event = match stored {
            Stored::Yes => {
                *left -= 1;
                if *left > 0 {
                    return;
                }
                Event::Repaired(replica, generation)
            }
            Stored::Outdated => Event::Outdated(replica, generation),
            Stored::FailedHere(cause) => {
                if matches!(cause, Cause::OwnersChanged(_)) {
                    self.knows_newer_map.get_or_insert(replica);
                }
                self.refusals.add_own(replica, cause);
                Event::RepairFailed(replica, generation)
            }
            Stored::FailedThere(why) => {
                self.refused(replica, &why);
                Event::RepairFailed(replica, generation)
            }
        };
        self.events.push(event);
    }
}
