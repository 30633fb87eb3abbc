//! Workloads that speak the Redis protocol: a register, a counter and a list. Their histories have the operations of the `cas` and
//! `set` workloads, but no stamps, and the same checkers judge them.
//!
//! No command is sent again. So an unknown outcome stays unknown, and may explain a later value.

mod pipeline;
mod reads;
mod register;

use super::cas::reads::read_replicas;
use super::cas::{PURGING, next_tick};
use super::keys::Keys;
use super::settings::{Settings, Work, Workload};
use super::worker::Worker;
use crate::checker::cas::{Purpose, Share};
use crate::checker::{Checker, Convergence, NeverFromNowhere, SetFull};
use pipeline::Growing;
use reads::read;

/// The workloads differ in what their keys hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Redis {
    Register,
    Counter,
    /// Even keys are registers, and odd keys are counters.
    Both,
    List,
}

impl Redis {
    pub const ALL: [Redis; 4] = [Redis::Register, Redis::Counter, Redis::Both, Redis::List];

    fn purposes(self) -> &'static [Purpose] {
        match self {
            Redis::Register => &[Purpose::Register],
            Redis::Counter => &[Purpose::Counter],
            Redis::Both => &[Purpose::Register, Purpose::Counter],
            Redis::List => &[],
        }
    }
}

impl Workload for Redis {
    fn settings(&self) -> Settings {
        let (name, about, keys) = match self {
            Redis::Register => {
                ("redis-register", "Redis: GET, SET, and compare-and-set by WATCH and by Lua", 3)
            }
            Redis::Counter => ("redis-counter", "Redis: INCR on two hot keys, also in pipelines", 2),
            Redis::Both => ("redis", "Redis: these two at once", 3),
            Redis::List => ("redis-list", "Redis: RPUSH and LRANGE, also in pipelines", 3),
        };
        Settings {
            redis: true,
            config: PURGING,
            purges: true,
            ..Settings::cas(name, about, Keys::new(keys, 20, 120))
        }
    }

    fn step<'a>(&'a self, worker: &'a mut Worker, key: u64) -> Work<'a, ()> {
        Box::pin(async move {
            next_tick().await;
            match self {
                Redis::List => pipeline::step(worker, key, Growing::List).await,
                _ if Purpose::of(key, self.purposes()) == Purpose::Counter => {
                    pipeline::step(worker, key, Growing::Counter).await;
                }
                _ => register::step(worker, key).await,
            }
        })
    }

    fn final_read<'a>(&'a self, worker: &'a mut Worker, key: u64, node: usize) -> Work<'a, bool> {
        Box::pin(async move {
            worker.go(node);
            let name = worker.params(key, None).key;
            if *self == Redis::List {
                let fields = worker.final_fields();
                return read(worker, key, &[Growing::List.read(&name)], &fields).await.is_some();
            }
            read_replicas(worker, key).await;
            read(worker, key, &[vec![b"GET", name.as_bytes()]], &[]).await.is_some()
        })
    }

    fn checkers(&self) -> Vec<Box<dyn Checker>> {
        let mut all: Vec<Box<dyn Checker>> = vec![Box::new(Convergence)];
        for purpose in self.purposes() {
            all.push(Box::new(Share { purpose: *purpose, among: self.purposes() }));
        }
        if *self == Redis::List {
            all.push(Box::new(SetFull { linearizable: true }));
            all.push(Box::new(NeverFromNowhere));
        }
        all
    }
}
