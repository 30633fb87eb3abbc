//! Counts, deletes or expires all rows of a scan. The nodes have no such requests, so each page becomes batches.
//!
//! Invariants:
//! 1. In `siblings` and `cas` keyspaces, a value that is written after the scan has read its row is not lost.
//! 2. Once a row has changed, no error says "not applied".
//! 3. Fallbacks are asked only if the caller has set [`Scan::sloppy`], because a number can't say that rows may be missing.

use std::time::Duration;

use bytes::Bytes;

use crate::attempt::Boxed;
use crate::batch::MixedBatch;
use crate::conditional::Conditional;
use crate::error::Error;
use crate::item::{Item, MixedOutcome};
use crate::keyspace::Keyspace;
use crate::scan::{Entry, Pages, Scan};

/// A busy node refuses a large batch as a whole, and works on little more than this at a time anyway.
const BATCH_ITEMS: usize = 100;
/// A batch is sent when it has this many bytes. With the largest value on top, it is still below a node's limit.
const BATCH_BYTES: usize = 4 << 20;

impl Scan {
    /// Counts the rows, by reading them all. The number is exact if nobody writes meanwhile.
    ///
    /// Like [`Scan::delete_all`] and [`Scan::expire_all`], this ignores the keyspace's setting `sloppy`, and fails if too few home
    /// replicas answer.
    pub async fn count(self) -> Result<u64, Error> {
        let mut pages = self.strict_pages();
        let mut count = 0;
        while let Some(page) = pages.next().await? {
            count += page.entries.len() as u64;
        }
        Ok(count)
    }

    /// Deletes the rows, and returns their number. The scan must have a partition key, and its timeout also counts for each batch.
    ///
    /// This is not atomic. The first error ends it, and it can be run again. A value that is written after the scan has read its
    /// row survives, except in an `lww` keyspace. In a `cas` keyspace that row is not counted.
    ///
    /// ```no_run
    /// # async fn f(carts: quoral_client::Keyspace) -> Result<(), quoral_client::Error> {
    /// println!("{} items were in the cart", carts.scan_key("cart:42").delete_all().await?);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn delete_all(self) -> Result<u64, Error> {
        self.change_all(None).await
    }

    /// Gives the rows a time to live of at least 1 ms, and returns their number. It is not atomic, like [`Scan::delete_all`].
    ///
    /// In a `cas` keyspace it touches each row, and elsewhere it puts the values again. So in an `lww` keyspace it overwrites a put
    /// or delete that comes between its read and its put. In a `siblings` keyspace such a delete is undone, and after an error a
    /// row can have a value twice.
    pub async fn expire_all(self, ttl: Duration) -> Result<u64, Error> {
        if ttl < Duration::from_millis(1) {
            return Err(Error::invalid(format!("ttl: is {ttl:?}, must be at least 1ms")));
        }
        self.change_all(Some(ttl)).await
    }

    /// Keeps invariant 3.
    fn strict_pages(mut self) -> Pages {
        self.message.sloppy.get_or_insert(false);
        self.pages()
    }

    /// Without a `ttl` the rows are deleted.
    #[inline(never)]
    fn change_all(self, ttl: Option<Duration>) -> Boxed<'static, u64> {
        Box::pin(async move {
            if self.message.key.is_empty() {
                return Err(Error::invalid("key: must not be empty, because that means the whole keyspace"));
            }
            let mut writer =
                Writer { keyspace: self.keyspace.clone(), timeout: self.timeout, has_written: false };
            let count = writer.change_all(self, ttl).await;
            count.map_err(|error| if writer.has_written { error.after_a_part() } else { error })
        })
    }
}

struct Writer {
    keyspace: Keyspace,
    timeout: Option<Duration>,
    /// Whether any write may have been applied.
    has_written: bool,
}

impl Writer {
    async fn change_all(&mut self, scan: Scan, ttl: Option<Duration>) -> Result<u64, Error> {
        let mut pages = scan.strict_pages();
        let mut count = 0;
        while let Some(page) = pages.next().await? {
            let is_cas = self.is_cas().await?;
            let keys = &self.keyspace;
            let mut copies = Vec::new();
            let mut writes = Vec::new();
            for Entry { key, mut siblings, context } in page.entries {
                let Some(last) = siblings.pop() else { continue };
                writes.push(match (ttl, is_cas) {
                    (None, true) => keys.delete(key).if_stamp(last.stamp).item,
                    (None, false) => keys.delete(key).context(context).into(),
                    (Some(ttl), true) => Conditional::from(keys.touch(key).ttl(ttl)).item,
                    (Some(ttl), false) => {
                        let put = |value: Bytes| keys.put(key.clone(), value).ttl(ttl);
                        copies.extend(siblings.into_iter().map(|other| Item::from(put(other.value))));
                        put(last.value).context(context).into()
                    }
                });
            }
            // The put with the context replaces all siblings, so the copies of the others must be stored first.
            self.send(copies).await?;
            count += self.send(writes).await?;
        }
        Ok(count)
    }

    async fn is_cas(&self) -> Result<bool, Error> {
        let client = &self.keyspace.client;
        let ask = || client.conflicts_of(self.keyspace.name(), client.deadline(self.timeout));
        let mut conflicts = ask().await?;
        if conflicts.is_none() {
            // The scan has found the keyspace, so it is newer than the client's list.
            *client.policies() = None;
            conflicts = ask().await?;
        }
        // A guess could delete a newer value of a `cas` keyspace.
        let unknown =
            "the policy of the keyspace is unknown: it is very new, or a proxy forbids ListKeyspaces";
        Ok(conflicts.ok_or_else(|| Error::unreachable(unknown))? == "cas")
    }

    /// Returns how many of the writes were applied.
    async fn send(&mut self, writes: Vec<Item>) -> Result<u64, Error> {
        let mut writes = writes.into_iter().peekable();
        let mut applied = 0;
        while writes.peek().is_some() {
            let mut batch = MixedBatch::from(self.keyspace.batch().unhedged());
            let mut bytes = 0;
            for write in writes.by_ref().take(BATCH_ITEMS) {
                bytes += write.request.encoded_len();
                batch = batch.item(write);
                if bytes >= BATCH_BYTES {
                    break;
                }
            }
            if let Some(timeout) = self.timeout {
                batch = batch.timeout(timeout);
            }
            let mut first_error = None;
            for outcome in batch.await? {
                match outcome {
                    Ok(MixedOutcome::Verdict(verdict)) if !verdict.applied => {}
                    Ok(_) => applied += 1,
                    Err(error) => {
                        self.has_written |= !error.surely_not_applied();
                        first_error.get_or_insert(error);
                    }
                }
            }
            self.has_written |= applied > 0;
            first_error.map_or(Ok(()), Err)?;
        }
        Ok(applied)
    }
}
