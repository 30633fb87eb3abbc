//! The table of the commands that run on keys: their arities, their keys, the rights that they need, and their functions.
//!
//! The front end, `COMMAND` and scripts all read this table. Commands about the server or the connection are not in it.

use bytes::Bytes;

use self::Effect::{Changes, Grows, Reads, Replaces};
use super::algebra::Operator::{Difference, Intersection, Union};
use super::algebra::{self, Output, of_sets, of_sorted_sets, store_sets};
use super::args::{Outcome, bulk_or_null, count_reply, integer, is, parse_integer, wrong_arity};
use super::keys::{self, Time};
use super::lists::{self, End};
use super::missing::unsupported;
use super::reply::Reply;
use super::slot::Slot;
use super::slots::Slots;
use super::sorted_sets::Order::{Down, Up};
use super::sorted_sets::{self, By, zcount, zpop, zrange, zrank, zremrange};
use super::value::{Hash, Set, SortedSet};
use super::{hashes, sets, sort, strings};

/// A command.
#[derive(Debug)]
pub struct Spec {
    /// In lower case.
    pub name: &'static str,
    /// The number of arguments, with the name. -N means at least N.
    pub arity: i32,
    /// Which arguments are keys.
    pub keys: Keys,
    /// Whether the command on different keys is the same as one command for each of them.
    pub is_per_key: bool,
    /// The group in Redis's documentation.
    pub group: &'static str,
    effect: Effect,
    function: Function,
}

/// The implementation of a command. The arity is checked first, so it may index `args` up to that length.
#[derive(Debug, Clone, Copy)]
enum Function {
    OnKey(OnKey),
    AcrossKeys(AcrossKeys),
}

type OnKey = fn(&mut Slot, &[Bytes]) -> Outcome;
type AcrossKeys = fn(&mut Slots, &[Bytes]) -> Outcome;

/// Which of the arguments after the name are keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Keys {
    None,
    First,
    FirstTwo,
    All,
    EverySecond,
    /// A number, and then that many keys.
    Counted,
    /// A destination, and then as `Counted`.
    FirstAndCounted,
    /// The first, and the one after the option `STORE`.
    FirstAndStore,
}

/// The rights that a command needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// It changes nothing.
    Read,
    /// Its reply tells nothing about what was stored.
    Write,
    /// It may change the key, and its reply depends on what was stored.
    ReadWrite,
}

#[derive(Debug, Clone, Copy)]
enum Effect {
    Reads,
    /// It removes items, or changes the expiry.
    Changes,
    Grows,
    /// It stores a value without looking at the old one.
    Replaces,
}

/// Finds a command by its name, in any case.
pub fn find(name: &[u8]) -> Option<&'static Spec> {
    let compare = |spec: &Spec| spec.name.bytes().cmp(name.iter().map(u8::to_ascii_lowercase));
    COMMANDS.binary_search_by(compare).ok().map(|at| &COMMANDS[at])
}

impl Spec {
    /// Checks the number of arguments, with the name, as Redis does before it queues a command. Some commands check more when they
    /// run, such as that `MSET` has a value for each key.
    pub fn check_arity(&self, count: usize) -> Result<(), Reply> {
        let least = self.arity.unsigned_abs() as usize;
        let is_right = count == least || (self.arity < 0 && count > least);
        if is_right { Ok(()) } else { Err(wrong_arity(self.name.as_bytes())) }
    }

    /// The keys among `args`, which begin with the name. A wrong number of keys selects none, and the command then fails.
    pub fn keys<'a>(&self, args: &'a [Bytes]) -> impl Iterator<Item = &'a Bytes> + use<'a> {
        let counted = |at: usize| {
            let count = usize::try_from(parse_integer(args.get(at)?)?).ok()?;
            args[at + 1..].get(..count)
        };
        let (step, count, others) = match self.keys {
            Keys::None => (1, 0, None),
            Keys::First => (1, 1, None),
            Keys::FirstTwo => (1, 2, None),
            Keys::All => (1, usize::MAX, None),
            Keys::EverySecond => (2, usize::MAX, None),
            Keys::Counted => (1, 0, counted(1)),
            Keys::FirstAndCounted => (1, 1, counted(2)),
            Keys::FirstAndStore => (1, 1, sort::destination(args).map(std::slice::from_ref)),
        };
        args.iter().skip(1).step_by(step).take(count).chain(others.unwrap_or_default())
    }

    /// The rights that the command needs with these arguments. Empty `args` stand for the command without options.
    pub fn access(&self, args: &[Bytes]) -> Access {
        let looks = |arg: &Bytes| ["nx", "xx", "get"].iter().any(|option| is(arg, option));
        match self.effect {
            Reads => Access::Read,
            Grows if self.keys == Keys::FirstAndStore && self.keys(args).count() == 1 => Access::Read,
            Changes | Grows => Access::ReadWrite,
            Replaces if self.name == "set" && args.iter().skip(3).any(looks) => Access::ReadWrite,
            Replaces => Access::Write,
        }
    }

    /// Whether it can make a value larger. Redis calls this `denyoom`.
    pub fn grows(&self) -> bool {
        matches!(self.effect, Grows | Replaces)
    }

    /// Refuses different keys for a command that works only if all its keys are the same, which is `LCS`.
    pub fn check_keys(&self, args: &[Bytes]) -> Result<(), Reply> {
        if matches!(self.function, Function::OnKey(_)) && self.keys(args).skip(1).any(|key| *key != args[1]) {
            return Err(unsupported(&args[..1], "it names different keys here"));
        }
        Ok(())
    }

    /// Runs the command. `args` begin with its name, and must have passed [`Spec::check_keys`]. An error changes nothing.
    pub fn run(&self, slots: &mut Slots, args: &[Bytes]) -> Reply {
        let outcome = self.check_arity(args.len()).and_then(|()| match self.function {
            Function::OnKey(function) if self.keys == Keys::None => function(slots.any(), args),
            Function::OnKey(function) => function(slots.of(&args[1])?, args),
            Function::AcrossKeys(function) => function(slots, args),
        });
        outcome.unwrap_or_else(|error| error)
    }

    const fn with_keys(self, keys: Keys) -> Spec {
        Spec { keys, ..self }
    }

    const fn per_key(self, keys: Keys) -> Spec {
        Spec { keys, is_per_key: true, ..self }
    }
}

const fn spec(name: &'static str, arity: i32, group: &'static str, effect: Effect, function: OnKey) -> Spec {
    let function = Function::OnKey(function);
    Spec { name, arity, keys: Keys::First, is_per_key: false, group, effect, function }
}

/// A command that can name different keys.
const fn across(
    name: &'static str,
    arity: i32,
    group: &'static str,
    effect: Effect,
    function: AcrossKeys,
) -> Spec {
    let function = Function::AcrossKeys(function);
    Spec { name, arity, keys: Keys::First, is_per_key: false, group, effect, function }
}

/// All commands, in the order of their names.
#[rustfmt::skip]
pub const COMMANDS: &[Spec] = &[
    spec("append", 3, "string", Grows, strings::append),
    across("copy", -3, "generic", Grows, keys::copy).with_keys(Keys::FirstTwo),
    spec("decr", 2, "string", Grows, |slot, _| strings::add(slot, -1)),
    spec("decrby", 3, "string", Grows, strings::decrby),
    across("del", -2, "generic", Changes, keys::del).per_key(Keys::All),
    spec("echo", 2, "connection", Reads, keys::ping).with_keys(Keys::None),
    across("exists", -2, "generic", Reads, keys::exists).per_key(Keys::All),
    spec("expire", -3, "generic", Changes, |slot, args| keys::expire(slot, args, Time::Ex)),
    spec("expireat", -3, "generic", Changes, |slot, args| keys::expire(slot, args, Time::ExAt)),
    spec("expiretime", 2, "generic", Reads, |slot, _| keys::ttl(slot, Time::ExAt)),
    spec("get", 2, "string", Reads, strings::get),
    spec("getdel", 2, "string", Changes, strings::getdel),
    spec("getex", -2, "string", Changes, strings::getex),
    spec("getrange", 4, "string", Reads, strings::getrange),
    spec("getset", 3, "string", Grows, strings::getset),
    spec("hdel", -3, "hash", Changes, hashes::hdel),
    spec("hexists", 3, "hash", Reads, |slot, args| Ok(count_reply(hashes::field(slot, args)?.is_some()))),
    spec("hget", 3, "hash", Reads, |slot, args| hashes::field(slot, args).map(bulk_or_null)),
    spec("hgetall", 2, "hash", Reads, hashes::hgetall),
    spec("hincrby", 4, "hash", Grows, hashes::hincrby),
    spec("hincrbyfloat", 4, "hash", Grows, hashes::hincrbyfloat),
    spec("hkeys", 2, "hash", Reads, hashes::hkeys),
    spec("hlen", 2, "hash", Reads, |slot, _| Ok(count_reply(slot.read::<Hash>()?.len()))),
    spec("hmget", -3, "hash", Reads, hashes::hmget),
    spec("hmset", -4, "hash", Grows, |slot, args| hashes::hset(slot, args).and(Ok(Reply::OK))),
    spec("hrandfield", -2, "hash", Reads, hashes::hrandfield),
    spec("hscan", -3, "hash", Reads, hashes::hscan),
    spec("hset", -4, "hash", Grows, hashes::hset),
    spec("hsetnx", 4, "hash", Grows, hashes::hsetnx),
    spec("hstrlen", 3, "hash", Reads, hashes::hstrlen),
    spec("hvals", 2, "hash", Reads, hashes::hvals),
    spec("incr", 2, "string", Grows, |slot, _| strings::add(slot, 1)),
    spec("incrby", 3, "string", Grows, |slot, args| strings::add(slot, integer(&args[2])?)),
    spec("incrbyfloat", 3, "string", Grows, strings::incrbyfloat),
    spec("lcs", -3, "string", Reads, strings::lcs).with_keys(Keys::FirstTwo),
    spec("lindex", 3, "list", Reads, lists::lindex),
    spec("linsert", 5, "list", Grows, lists::linsert),
    spec("llen", 2, "list", Reads, lists::llen),
    across("lmove", 5, "list", Changes, lists::lmove).with_keys(Keys::FirstTwo),
    across("lmpop", -4, "list", Changes, lists::lmpop).with_keys(Keys::Counted),
    spec("lpop", -2, "list", Changes, |slot, args| lists::pop(slot, args, End::Head)),
    spec("lpos", -3, "list", Reads, lists::lpos),
    spec("lpush", -3, "list", Grows, |slot, args| lists::push(slot, args, End::Head)),
    spec("lpushx", -3, "list", Grows, |slot, args| lists::pushx(slot, args, End::Head)),
    spec("lrange", 4, "list", Reads, lists::lrange),
    spec("lrem", 4, "list", Changes, lists::lrem),
    spec("lset", 4, "list", Grows, lists::lset),
    spec("ltrim", 4, "list", Changes, lists::ltrim),
    across("mget", -2, "string", Reads, strings::mget).per_key(Keys::All),
    across("mset", -3, "string", Replaces, strings::mset).per_key(Keys::EverySecond),
    across("msetnx", -3, "string", Grows, strings::msetnx).with_keys(Keys::EverySecond),
    spec("persist", 2, "generic", Changes, keys::persist),
    spec("pexpire", -3, "generic", Changes, |slot, args| keys::expire(slot, args, Time::Px)),
    spec("pexpireat", -3, "generic", Changes, |slot, args| keys::expire(slot, args, Time::PxAt)),
    spec("pexpiretime", 2, "generic", Reads, |slot, _| keys::ttl(slot, Time::PxAt)),
    spec("ping", -1, "connection", Reads, keys::ping).with_keys(Keys::None),
    spec("psetex", 4, "string", Replaces, |slot, args| strings::setex(slot, args, Time::Px)),
    spec("pttl", 2, "generic", Reads, |slot, _| keys::ttl(slot, Time::Px)),
    across("rename", 3, "generic", Changes, keys::rename).with_keys(Keys::FirstTwo),
    across("renamenx", 3, "generic", Changes, keys::renamenx).with_keys(Keys::FirstTwo),
    spec("rpop", -2, "list", Changes, |slot, args| lists::pop(slot, args, End::Tail)),
    across("rpoplpush", 3, "list", Changes, lists::rpoplpush).with_keys(Keys::FirstTwo),
    spec("rpush", -3, "list", Grows, |slot, args| lists::push(slot, args, End::Tail)),
    spec("rpushx", -3, "list", Grows, |slot, args| lists::pushx(slot, args, End::Tail)),
    spec("sadd", -3, "set", Grows, sets::sadd),
    spec("scard", 2, "set", Reads, |slot, _| Ok(count_reply(slot.read::<Set>()?.len()))),
    across("sdiff", -2, "set", Reads, |slots, args| of_sets(slots, args, Difference)).with_keys(Keys::All),
    across("sdiffstore", -3, "set", Changes, |slots, args| store_sets(slots, args, Difference)).with_keys(Keys::All),
    spec("set", -3, "string", Replaces, strings::set),
    spec("setex", 4, "string", Replaces, |slot, args| strings::setex(slot, args, Time::Ex)),
    spec("setnx", 3, "string", Grows, strings::setnx),
    spec("setrange", 4, "string", Grows, strings::setrange),
    across("sinter", -2, "set", Reads, |slots, args| of_sets(slots, args, Intersection)).with_keys(Keys::All),
    across("sintercard", -3, "set", Reads, algebra::sintercard).with_keys(Keys::Counted),
    across("sinterstore", -3, "set", Changes, |slots, args| store_sets(slots, args, Intersection)).with_keys(Keys::All),
    spec("sismember", 3, "set", Reads, sets::sismember),
    spec("smembers", 2, "set", Reads, sets::smembers),
    spec("smismember", -3, "set", Reads, sets::smismember),
    across("smove", 4, "set", Changes, sets::smove).with_keys(Keys::FirstTwo),
    across("sort", -2, "generic", Grows, sort::sort).with_keys(Keys::FirstAndStore),
    across("sort_ro", -2, "generic", Reads, sort::sort),
    spec("spop", -2, "set", Changes, sets::spop),
    spec("srandmember", -2, "set", Reads, sets::srandmember),
    spec("srem", -3, "set", Changes, sets::srem),
    spec("sscan", -3, "set", Reads, sets::sscan),
    spec("strlen", 2, "string", Reads, strings::strlen),
    spec("substr", 4, "string", Reads, strings::getrange),
    across("sunion", -2, "set", Reads, |slots, args| of_sets(slots, args, Union)).with_keys(Keys::All),
    across("sunionstore", -3, "set", Changes, |slots, args| store_sets(slots, args, Union)).with_keys(Keys::All),
    across("touch", -2, "generic", Reads, keys::exists).per_key(Keys::All),
    spec("ttl", 2, "generic", Reads, |slot, _| keys::ttl(slot, Time::Ex)),
    spec("type", 2, "generic", Reads, keys::kind),
    across("unlink", -2, "generic", Changes, keys::del).per_key(Keys::All),
    // The front end ends the watch. Inside a transaction the command has no effect.
    spec("unwatch", 1, "transactions", Reads, |_, _| Ok(Reply::OK))
        .with_keys(Keys::None),
    spec("zadd", -4, "sorted-set", Grows, sorted_sets::zadd),
    spec("zcard", 2, "sorted-set", Reads, |slot, _| Ok(count_reply(slot.read::<SortedSet>()?.len()))),
    spec("zcount", 4, "sorted-set", Reads, |slot, args| zcount(slot, args, By::Score)),
    across("zdiff", -3, "sorted-set", Reads, |slots, args| of_sorted_sets(slots, args, Difference, Output::List))
        .with_keys(Keys::Counted),
    across("zdiffstore", -4, "sorted-set", Grows, |slots, args| of_sorted_sets(slots, args, Difference, Output::Store))
        .with_keys(Keys::FirstAndCounted),
    spec("zincrby", 4, "sorted-set", Grows, sorted_sets::zadd),
    across("zinter", -3, "sorted-set", Reads, |slots, args| of_sorted_sets(slots, args, Intersection, Output::List))
        .with_keys(Keys::Counted),
    across("zintercard", -3, "sorted-set", Reads, |slots, args| of_sorted_sets(slots, args, Intersection, Output::Count))
        .with_keys(Keys::Counted),
    across("zinterstore", -4, "sorted-set", Grows, |slots, args| of_sorted_sets(slots, args, Intersection, Output::Store))
        .with_keys(Keys::FirstAndCounted),
    spec("zlexcount", 4, "sorted-set", Reads, |slot, args| zcount(slot, args, By::Lex)),
    across("zmpop", -4, "sorted-set", Changes, sorted_sets::zmpop).with_keys(Keys::Counted),
    spec("zmscore", -3, "sorted-set", Reads, sorted_sets::zmscore),
    spec("zpopmax", -2, "sorted-set", Changes, |slot, args| zpop(slot, args, Down)),
    spec("zpopmin", -2, "sorted-set", Changes, |slot, args| zpop(slot, args, Up)),
    spec("zrandmember", -2, "sorted-set", Reads, sorted_sets::zrandmember),
    spec("zrange", -4, "sorted-set", Reads, |slot, args| zrange(slot, args, None)),
    spec("zrangebylex", -4, "sorted-set", Reads, |slot, args| zrange(slot, args, Some((By::Lex, Up)))),
    spec("zrangebyscore", -4, "sorted-set", Reads, |slot, args| zrange(slot, args, Some((By::Score, Up)))),
    across("zrangestore", -5, "sorted-set", Changes, sorted_sets::zrangestore).with_keys(Keys::FirstTwo),
    spec("zrank", -3, "sorted-set", Reads, |slot, args| zrank(slot, args, Up)),
    spec("zrem", -3, "sorted-set", Changes, sorted_sets::zrem),
    spec("zremrangebylex", 4, "sorted-set", Changes, |slot, args| zremrange(slot, args, By::Lex)),
    spec("zremrangebyrank", 4, "sorted-set", Changes, |slot, args| zremrange(slot, args, By::Rank)),
    spec("zremrangebyscore", 4, "sorted-set", Changes, |slot, args| zremrange(slot, args, By::Score)),
    spec("zrevrange", -4, "sorted-set", Reads, |slot, args| zrange(slot, args, Some((By::Rank, Down)))),
    spec("zrevrangebylex", -4, "sorted-set", Reads, |slot, args| zrange(slot, args, Some((By::Lex, Down)))),
    spec("zrevrangebyscore", -4, "sorted-set", Reads, |slot, args| zrange(slot, args, Some((By::Score, Down)))),
    spec("zrevrank", -3, "sorted-set", Reads, |slot, args| zrank(slot, args, Down)),
    spec("zscan", -3, "sorted-set", Reads, sorted_sets::zscan),
    spec("zscore", 3, "sorted-set", Reads, sorted_sets::zscore),
    across("zunion", -3, "sorted-set", Reads, |slots, args| of_sorted_sets(slots, args, Union, Output::List))
        .with_keys(Keys::Counted),
    across("zunionstore", -4, "sorted-set", Grows, |slots, args| of_sorted_sets(slots, args, Union, Output::Store))
        .with_keys(Keys::FirstAndCounted),
];
