//! An amount of memory that tasks share. Each reserves its bytes before it keeps them, and those that must wait are served in order.
//!
//! Invariants:
//! 1. All reservations together are within the budget. One that wants more than the whole budget gets all of it.
//! 2. A reservation never waits to grow. Whoever needs more gives back what it has, and waits for the whole amount. So two tasks
//!    can't wait for each other's bytes.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub struct Budget {
    /// A permit for each byte.
    free: Arc<Semaphore>,
    bytes: u32,
}

/// Some bytes of a budget. They are free again when this is dropped.
pub struct Reservation {
    permit: OwnedSemaphorePermit,
    budget_bytes: u32,
}

fn at_most(bytes: usize, most: u32) -> u32 {
    u32::try_from(bytes).map_or(most, |bytes| bytes.min(most))
}

impl Budget {
    pub fn new(bytes: usize) -> Budget {
        let bytes = at_most(bytes, u32::MAX);
        Budget { free: Arc::new(Semaphore::new(bytes as usize)), bytes }
    }

    /// A reservation of no bytes.
    pub fn nothing(&self) -> Reservation {
        let permit = self.free.clone().try_acquire_many_owned(0).expect("it is never closed");
        Reservation { permit, budget_bytes: self.bytes }
    }

    /// Waits until the bytes are free. The caller's other reservations must be able to end meanwhile.
    pub async fn reserve(&self, bytes: usize) -> Reservation {
        let permit = self.free.clone().acquire_many_owned(at_most(bytes, self.bytes)).await;
        Reservation { permit: permit.expect("it is never closed"), budget_bytes: self.bytes }
    }

    /// The bytes that nobody has reserved or waits for.
    pub fn free_bytes(&self) -> usize {
        self.free.available_permits()
    }
}

impl Reservation {
    pub fn bytes(&self) -> usize {
        self.permit.num_permits()
    }

    /// Returns whether it has at least this many bytes now. It takes none that another task waits for.
    pub fn try_grow_to(&mut self, bytes: usize) -> bool {
        let wanted = at_most(bytes, self.budget_bytes);
        let missing = wanted - at_most(self.bytes(), wanted);
        if missing == 0 {
            return true;
        }
        let more = self.permit.semaphore().clone().try_acquire_many_owned(missing);
        more.map(|more| self.permit.merge(more)).is_ok()
    }

    /// Frees all but this many bytes.
    pub fn shrink_to(&mut self, bytes: usize) {
        if bytes < self.bytes() {
            drop(self.permit.split(self.bytes() - bytes));
        }
    }

    /// Both must be of the same budget.
    pub fn merge(&mut self, other: Reservation) {
        self.permit.merge(other.permit);
    }
}

/// The reservation of a read, which learns the size of its record only when a copy arrives. The task that gets a copy asks here whether
/// it may keep it.
pub struct Gate(Mutex<Passage>);

struct Passage {
    /// `None` when the read has ended.
    reserved: Option<Reservation>,
    refused: Option<usize>,
}

impl Gate {
    pub fn new(reserved: Reservation) -> Gate {
        Gate(Mutex::new(Passage { reserved: Some(reserved), refused: None }))
    }

    /// Whether a copy of this size may be kept. The copies of one record count once.
    pub fn admits(&self, bytes: usize) -> bool {
        let mut passage = self.0.lock();
        let fits = passage.reserved.as_mut().is_some_and(|reserved| reserved.try_grow_to(bytes));
        if !fits {
            passage.refused = passage.refused.max(Some(bytes));
        }
        fits
    }

    /// The size of the largest copy that it has refused.
    pub fn refused(&self) -> Option<usize> {
        self.0.lock().refused
    }

    /// Returns the reservation, and refuses all later copies. It must be called only once.
    pub fn close(&self) -> Reservation {
        self.0.lock().reserved.take().expect("a gate is closed once")
    }
}
