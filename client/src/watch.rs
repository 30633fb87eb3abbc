//! Watches follow the changes of a keyspace or of one partition key. docs/watch.md says what they promise.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::Stream;
use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};

use crate::error::Error;
use crate::keyspace::Keyspace;
use crate::proto::{self, WatchFrom};
use crate::raw_watch::RawWatch;
use crate::values::{Context, Key, Sibling};

impl Keyspace {
    /// Follows the changes of all keys, from now on. The keyspace needs a feed: see
    /// [`NewKeyspace::feed`](crate::NewKeyspace::feed) and [`Client::set_feed`](crate::Client::set_feed).
    ///
    /// ```no_run
    /// # async fn f(carts: quoral_client::Keyspace) -> Result<(), quoral_client::Error> {
    /// use futures_util::TryStreamExt;
    /// let mut changes = carts.watch().from_start().open().await?.changes();
    /// while let Some(change) = changes.try_next().await? {
    ///     println!("{:?} has {} values", change.key, change.siblings.len());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn watch(&self) -> Watch {
        self.watch_key(Bytes::new())
    }

    /// Follows all sort keys of one partition key. An empty partition key means the whole keyspace.
    pub fn watch_key(&self, partition: impl Into<Bytes>) -> Watch {
        let message = proto::WatchRequest {
            keyspace: self.name().to_owned(),
            key: partition.into(),
            ..Default::default()
        };
        Watch { keyspace: self.clone(), message, give_up_after: None }
    }
}

/// What a get of a changed key has returned. The changes of a key never go backwards, but they may repeat, and a quick overwrite may hide
/// a value. Expiry makes no change.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Change {
    /// The partition key and the sort key.
    pub key: Key,
    /// All values of the key. They replace those of earlier changes.
    pub siblings: Vec<Sibling>,
    /// The context that covers all these values.
    pub context: Context,
}

impl Change {
    /// Whether the key has no value, because it was deleted or has expired.
    pub fn is_deleted(&self) -> bool {
        self.siblings.is_empty()
    }
}

/// One message of a watch. Most pages of a quiet keyspace have only a cursor and a mark.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct WatchPage {
    /// Each key is here at most once.
    pub changes: Vec<Change>,
    /// With it [`Watch::cursor`] goes on after this page. Store it together with the changes, or after them.
    pub cursor: Bytes,
    /// With this page the caller has each write that was acknowledged before this time, or what has replaced it. It is a time of
    /// the node's clock, so it may go back a little after a change of node.
    pub mark: Option<SystemTime>,
    /// How many partitions a watch from the start still has to scan. No mark comes before this is 0.
    pub partitions_left: u32,
}

/// The options of a watch, made by [`Keyspace::watch`] or [`Keyspace::watch_key`]. A watch can't be part of a session.
#[derive(Debug, Clone)]
#[must_use = "a watch begins when it is opened"]
pub struct Watch {
    keyspace: Keyspace,
    message: proto::WatchRequest,
    give_up_after: Option<Duration>,
}

impl Watch {
    /// Also brings all keys that are stored already. The first mark says that they are complete.
    #[allow(clippy::wrong_self_convention, reason = "it is an option like `--from start`, and no conversion")]
    pub fn from_start(mut self) -> Watch {
        self.message.set_begin(WatchFrom::Start);
        self
    }

    /// Goes on after a page of an earlier watch of the same keyspace and key. An empty cursor has no effect, so
    /// `from_start().cursor(saved)` also serves the first run of a program.
    pub fn cursor(mut self, cursor: impl Into<Bytes>) -> Watch {
        self.message.cursor = cursor.into();
        self
    }

    /// Lets an open watch fail when it has made no progress for this time, as [`RawWatch::give_up_after`] describes. By default it tries
    /// for ever.
    pub fn give_up_after(mut self, time: Duration) -> Watch {
        self.give_up_after = Some(time);
        self
    }

    /// Begins the watch, on a connection of its own. It covers each write that begins after this has returned.
    ///
    /// Fails like any read if no node answers, and with `INVALID_ARGUMENT` if the keyspace has no feed.
    pub async fn open(self) -> Result<Watcher, Error> {
        if self.keyspace.session.is_some() {
            return Err(Error::invalid("watch: can't be part of a session"));
        }
        let mut raw = self.keyspace.client.watch_raw(self.message).give_up_after(self.give_up_after);
        // The first message has only a cursor.
        raw.next().await?;
        Ok(Watcher(raw))
    }
}

/// An open watch. It goes on through another node when its own fails, and ends when it is dropped.
#[derive(Debug)]
pub struct Watcher(RawWatch);

impl Watcher {
    /// The cursor after the last page that was returned, or that of the beginning.
    pub fn cursor(&self) -> &Bytes {
        self.0.cursor()
    }

    /// Waits for the next page. It is cancel-safe, so it can be a branch of `select!`.
    ///
    /// It fails if waiting can't help: at a [gap](Error::is_gap), or when the keyspace, its feed or the caller's right is gone.
    pub async fn next(&mut self) -> Result<WatchPage, Error> {
        let message = self.0.next().await?.expect("only a watch with `scan_only` ends");
        let change = |change: proto::Change| Change {
            key: Key { partition: change.key, sort: change.sort },
            siblings: change.siblings.into_iter().map(Sibling::from).collect(),
            context: change.context.into(),
        };
        let mark = SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(message.mark_ms));
        Ok(WatchPage {
            changes: message.changes.into_iter().map(change).collect(),
            cursor: self.cursor().clone(),
            mark: mark.filter(|_| message.mark_ms != 0),
            partitions_left: message.partitions_left,
        })
    }

    /// Only the changes, for a program that needs neither cursors nor marks. The stream ends after the first error.
    pub fn changes(self) -> impl Stream<Item = Result<Change, Error>> + Send {
        let next = |mut watcher: Watcher| async move { Ok(Some((watcher.next().await?, watcher))) };
        stream::try_unfold(self, next)
            .map_ok(|page: WatchPage| stream::iter(page.changes).map(Ok))
            .try_flatten()
            .boxed()
    }
}
