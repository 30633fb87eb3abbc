//! Locks. A lock is a key of a `cas` keyspace that holds a text which only its owner uses, and that expires.
//!
//! It is taken by a put if absent, renewed by a touch if it has that text, and released by a delete with the same condition. The
//! Python client and the command line do the same, so they all exclude each other.
//!
//! Invariants:
//! 1. The holder counts its time from the *start* of the last write that succeeded, by the monotonic clock. The cluster counts from
//!    some later moment, so the holder gives up first.
//! 2. A lock that has counted as lost stays lost, even if a late renewal succeeds.

use std::future::IntoFuture;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::attempt::millis;
use crate::conditional::{Conditional, Touch};
use crate::error::{Error, is_refusal};
use crate::keyspace::Keyspace;
use crate::request::Answer;
use crate::retry::RetryPolicy;
use crate::values::{Key, Stamp};

/// A shorter time would be over before a renewal has reached the disks.
const TTL_MIN: Duration = Duration::from_millis(100);
/// The pauses of a client that waits for a lock, or whose renewal has failed.
const PAUSES: RetryPolicy = RetryPolicy {
    backoff: Duration::from_millis(20),
    backoff_max: Duration::from_millis(500),
    ..RetryPolicy::NEVER
};
/// Even a caller that does not wait tries this often, because the next try shows what came of a write without an answer.
const FAILURES_MIN: u32 = 3;
/// An error shows this much of the holder's text. By mistake the key may hold any value.
const HOLDER_BYTES_SHOWN: usize = 120;

impl Keyspace {
    /// Waits for a lock in a `cas` keyspace, and takes it. If its holder dies, it is free after `ttl`, which is at least 100 ms.
    ///
    /// Those who wait are served in no order. If the future is dropped, the lock may stay taken for `ttl`.
    ///
    /// ```no_run
    /// # async fn work(_: quoral_client::Stamp) {}
    /// # async fn f(locks: quoral_client::Keyspace) -> Result<(), quoral_client::Error> {
    /// let held = locks.lock("backup", std::time::Duration::from_secs(30)).await?;
    /// tokio::select! {
    ///     () = work(held.fencing_token()) => {}
    ///     () = held.lost() => println!("the lock is lost, so the work was stopped"),
    /// }
    /// held.release().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn lock(&self, key: impl Into<Key>, ttl: Duration) -> Lock {
        // The host and the process help a person to find the holder.
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        let owner = format!("{}:{}:{:032x}", host.trim(), std::process::id(), rand::random::<u128>());
        let ttl = Duration::from_millis(millis(ttl));
        let claim = Claim { keyspace: self.clone(), key: key.into(), owner: owner.into(), ttl };
        Lock { claim, wait: Duration::MAX }
    }
}

/// Makes the writes of one owner.
#[derive(Debug, Clone)]
struct Claim {
    keyspace: Keyspace,
    key: Key,
    owner: Bytes,
    ttl: Duration,
}

enum Acquisition {
    Taken { token: Stamp, since: Instant },
    Busy { holder: Bytes },
}

impl Claim {
    /// The time between renewals, and the longest time for one. So a second one can follow one that got no answer.
    fn interval(&self) -> Duration {
        self.ttl / 3
    }

    /// The last tenth is left for the holder to stop its work, and for clocks that differ.
    fn held_until(&self, since: Instant) -> Instant {
        since + (self.ttl - self.ttl / 10)
    }

    fn renewal(&self) -> Touch {
        let timeout = self.interval().min(self.keyspace.client.settings().timeout);
        self.keyspace.touch(self.key.clone()).ttl(self.ttl).if_value(self.owner.clone()).timeout(timeout)
    }

    fn removal(&self) -> Conditional {
        self.keyspace.delete(self.key.clone()).if_value(self.owner.clone())
    }

    async fn try_once(&self) -> Result<Acquisition, Error> {
        let since = Instant::now();
        let verdict =
            self.keyspace.put(self.key.clone(), self.owner.clone()).ttl(self.ttl).if_absent().await?;
        let token = match (verdict.stamp, verdict.current) {
            (Some(token), _) if since.elapsed() < self.interval() => {
                return Ok(Acquisition::Taken { token, since });
            }
            (Some(token), _) => token,
            // An earlier try got no answer, but has taken effect.
            (None, Some(current)) if current.value == self.owner => current.stamp,
            (None, Some(current)) => return Ok(Acquisition::Busy { holder: current.value }),
            // The answer to a repeat shows what is there now.
            (None, None) => return Ok(Acquisition::Busy { holder: "an owner that is just leaving".into() }),
        };
        // Much of the time to live may be over.
        let since = Instant::now();
        match self.renewal().await.map_err(Error::after_doubt)?.applied {
            true => Ok(Acquisition::Taken { token, since }),
            false => {
                Err(Error::not_begun("lock: it had expired when the answer came; it needs a longer ttl"))
            }
        }
    }

    /// Renews the lock until it is lost. `until` says when that is.
    async fn keep(self, since: Instant, until: watch::Sender<Instant>) {
        let mut next = since + self.interval();
        let mut failures = 0;
        loop {
            sleep_until(next).await;
            let began = Instant::now();
            if began >= *until.borrow() {
                return;
            }
            match self.renewal().await {
                Ok(verdict) if verdict.applied => {
                    until.send_modify(|until| {
                        if Instant::now() < *until {
                            *until = self.held_until(began);
                        }
                    });
                    failures = 0;
                    next = began + self.interval();
                }
                Ok(_) => return until.send_modify(|until| *until = began),
                Err(_) => {
                    failures += 1;
                    next = Instant::now() + PAUSES.pause(failures, rand::random()).min(self.ttl / 10);
                }
            }
        }
    }
}

/// The wish for a lock, made by [`Keyspace::lock`].
#[derive(Debug)]
#[must_use = "a lock is taken when it is awaited"]
pub struct Lock {
    claim: Claim,
    wait: Duration,
}

impl Lock {
    /// Fails with `ABORTED` if another owner still has the lock after this time, which may be zero. By default there is no limit.
    pub fn wait(self, wait: Duration) -> Lock {
        Lock { wait, ..self }
    }

    async fn acquire(self) -> Result<HeldLock, Error> {
        let Lock { claim, wait } = self;
        if claim.ttl < TTL_MIN {
            return Err(Error::invalid(format!(
                "ttl: is {:?}, must be at least {TTL_MIN:?} for a lock",
                claim.ttl
            )));
        }
        let began = Instant::now();
        let mut tries = 0_u32;
        let mut failures = 0;
        let mut is_in_doubt = false;
        let error = loop {
            tries = tries.saturating_add(1);
            match claim.try_once().await {
                Ok(Acquisition::Taken { token, since }) => return Ok(HeldLock::new(claim, token, since)),
                Ok(Acquisition::Busy { holder }) if began.elapsed() >= wait => {
                    let holder = holder[..holder.len().min(HOLDER_BYTES_SHOWN)].escape_ascii();
                    break Error::aborted(format!("lock: is held by {holder}"));
                }
                Ok(Acquisition::Busy { .. }) => failures = 0,
                Err(error) => {
                    failures += 1;
                    is_in_doubt |= !error.surely_not_applied();
                    // A client that already waits outlasts an outage. One that never got an answer may have a wrong address.
                    let may_wait = failures < tries && began.elapsed() < wait;
                    let is_final = is_refusal(error.code) && error.retry_after.is_none();
                    if is_final || (failures >= FAILURES_MIN && !may_wait) {
                        break error;
                    }
                }
            }
            sleep(PAUSES.pause(tries, rand::random()).min(wait.saturating_sub(began.elapsed()))).await;
        };
        Err(if is_in_doubt { error.after_doubt() } else { error })
    }
}

impl IntoFuture for Lock {
    type Output = Result<HeldLock, Error>;
    type IntoFuture = Answer<HeldLock>;

    fn into_future(self) -> Answer<HeldLock> {
        Box::pin(self.acquire())
    }
}

/// A lock that was taken. A task renews it, so the runtime must not be blocked.
///
/// Dropping it releases it in the background. A program that is about to end must await [`HeldLock::release`] instead.
#[derive(Debug)]
#[must_use = "a lock is released when it is dropped"]
pub struct HeldLock {
    claim: Claim,
    token: Stamp,
    until: watch::Receiver<Instant>,
    renewer: JoinHandle<()>,
    is_released: bool,
}

impl HeldLock {
    fn new(claim: Claim, token: Stamp, since: Instant) -> HeldLock {
        let (sender, until) = watch::channel(claim.held_until(since));
        let renewer = tokio::spawn(claim.clone().keep(since, sender));
        HeldLock { claim, token, until, renewer, is_released: false }
    }

    /// It is greater than that of each earlier holder. A paused process, or a node with a wrong clock, can cause two holders for a
    /// while. So what the lock protects should refuse a token that is less than one it has seen.
    pub fn fencing_token(&self) -> Stamp {
        self.token
    }

    /// True once a renewal has found that the key is no longer this owner's, or none has succeeded for nine tenths of the `ttl`.
    pub fn is_lost(&self) -> bool {
        // The clock is read during the borrow, so that no renewal comes in between (invariant 2).
        let until = self.until.borrow();
        Instant::now() >= *until
    }

    /// Returns as soon as [`HeldLock::is_lost`] is true.
    pub async fn lost(&self) {
        let mut changes = self.until.clone();
        while !self.is_lost() {
            let until = *changes.borrow_and_update();
            if let Ok(Err(_)) = timeout_at(until, changes.changed()).await {
                sleep_until(until).await;
            }
        }
    }

    /// Returns false if the lock was lost before. After an error it expires by itself.
    pub async fn release(mut self) -> Result<bool, Error> {
        let was_lost = self.is_lost();
        self.renewer.abort();
        let removed = self.claim.removal().await;
        self.is_released = true;
        Ok(removed?.applied && !was_lost)
    }
}

impl Drop for HeldLock {
    fn drop(&mut self) {
        self.renewer.abort();
        if !self.is_released
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(self.claim.removal().into_future());
        }
    }
}
