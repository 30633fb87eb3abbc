//! A canary is switched on for the whole process, and tests run in threads. So each test that runs code with a canary of the feed
//! holds one of these guards.

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use quoral::canary::{self, Canary};

static SWITCH: RwLock<()> = RwLock::new(());

/// No canary is planted while the guard lives. A thread must not take two.
pub fn keep_out() -> RwLockReadGuard<'static, ()> {
    SWITCH.read().unwrap_or_else(PoisonError::into_inner)
}

pub struct Planted {
    _alone: RwLockWriteGuard<'static, ()>,
}

/// `None` if the build has no canaries.
pub fn plant(canary: Canary) -> Option<Planted> {
    let planted = Planted { _alone: SWITCH.write().unwrap_or_else(PoisonError::into_inner) };
    if !canary::plant(Some(canary)) {
        eprintln!("SKIPPED: this build has no canaries; it needs --cfg quoral_canaries, see tests/README.md");
        return None;
    }
    Some(planted)
}

impl Drop for Planted {
    fn drop(&mut self) {
        canary::plant(None);
    }
}
