#!/usr/bin/env python3
"""Sends the same seeded random commands to Quoral and to the `redis-server` of the PATH, and compares all replies.

Replies must have the same types and bytes, except for what Redis leaves open:

- the order of the members of a set, and of keys;
- the order of elements that `SORT` finds equal, because it reads them only up to a zero byte;
- the pages of `ZSCAN` while Redis keeps the key as a skip list. That command is not sent then;
- which members a random choice takes. Quoral's choice must be one that Redis could have made;
- times that depend on the moment of a command, within `TOLERANCE`;
- the digits of a score that Redis writes with 16 or more, if they read as the same number.
"""

from __future__ import annotations

import argparse
import re
import shlex
import socket
import sys
from typing import NamedTuple

import servers
from generator import ALL_KEYS, COMMANDS, KEYS, TIMES, Command, Generator

#: Seconds. The times to live of the generator are at least 1 000 s apart.
TOLERANCE = 60
#: The commands that choose at random, each with the command that lists what it can choose from.
RANDOM = {
    "spop": "SMEMBERS",
    "srandmember": "SMEMBERS",
    "hrandfield": "HGETALL",
    "zrandmember": "ZRANGE 0 -1 WITHSCORES",
}
#: In Redis these can abort a transaction that watches their key although they change nothing. In Quoral they can't.
FALSE_ALARMS = {b"LTRIM", b"EXPIREAT", b"PEXPIREAT", b"EXAT", b"PXAT"}
#: Redis keeps the order of a hash, and scans a value in one reply, only while it has the encoding for small values.
REDIS_OPTIONS = [word for kind in ("hash", "set", "zset") for word in (f"--{kind}-max-listpack-value", "100000")]
REDIS_OPTIONS += ["--locale-collate", "C"]
#: `SCAN`, `KEYS` and `DBSIZE` ask each partition. With the usual number they would take half of the run.
QUORAL_OPTIONS = ["--partitions", "16"]


class Reply(NamedTuple):
    """`kind` is the first byte. Nulls of RESP2 have the kinds `$-1` and `*-1`. The items of a map are flat."""

    kind: str
    text: bytes = b""
    items: tuple[Reply, ...] = ()

    def __repr__(self) -> str:
        return f"{self.kind}{list(self.items) if self.items else self.text!r}"

    def leaves(self) -> list[Reply]:
        return [leaf for item in self.items for leaf in item.leaves()] if self.kind in "*~%" else [self]

    def blanked(self) -> Reply:
        """The same structure without the texts of strings and scores."""
        return Reply(self.kind, b"" if self.kind in "$," else self.text, tuple(map(Reply.blanked, self.items)))


class Connection:
    def __init__(self, port: int, protocol: int) -> None:
        self.socket = socket.create_connection(("127.0.0.1", port), timeout=TOLERANCE)
        self.input = self.socket.makefile("rb")
        self.name = f"port {port}, RESP{protocol}"
        if protocol == 3:
            self.call([b"HELLO", b"3"])

    def pipeline(self, commands: list[Command]) -> list[Reply]:
        frames = (b"*%d\r\n" % len(c) + b"".join(b"$%d\r\n%b\r\n" % (len(a), a) for a in c) for c in commands)
        self.socket.sendall(b"".join(frames))
        return [self.read() for _ in commands]

    def call(self, command: Command) -> Reply:
        return self.pipeline([command])[0]

    def read(self) -> Reply:
        line = self.input.readline()
        if not line.endswith(b"\r\n"):
            raise Difference(f"the connection to {self.name} ended after {line!r}")
        kind, text = chr(line[0]), line[1:-2]
        if kind in "$*" and text == b"-1":
            return Reply(kind + "-1")
        if kind in "$=":
            return Reply(kind, self.input.read(int(text) + 2)[:-2])
        if kind in "*~%":
            return Reply(kind, items=tuple(self.read() for _ in range(int(text) * (2 if kind == "%" else 1))))
        return Reply(kind, text)


class Difference(Exception):
    """Quoral has not answered as Redis has."""


def name_of(command: Command) -> str:
    return command[0].decode().lower()


def words(text: str, key: bytes) -> Command:
    """The command in `text`, with the key after its name."""
    name, *args = text.encode().split()
    return [name, key, *args]


def is_unsorted(command: Command) -> bool:
    """Whether this is a `SORT` that answers in the order of its key. For a set, Redis leaves that order open."""
    options = [word.upper() for word in command[2:]]
    return name_of(command).startswith("sort") and b"BY" in options and b"STORE" not in options


def has_one_reply(command: Command) -> bool:
    return name_of(command) not in (*RANDOM, "zscan") and not is_unsorted(command)


def with_errno_cleared(commands: list[Command]) -> list[Command]:
    """After a number like 1e400, Redis's `SORT` refuses valid numbers, because it looks at a stale `errno`.

    So each `SORT` follows a `ZADD` that changes nothing, but clears `errno` when it parses its score.
    """
    cleared: list[Command] = []
    for command in commands:
        if name_of(command).startswith("sort") and len(command) > 1:
            cleared.append(words("ZADD XX 0 no-such-member", command[1]))
        cleared.append(command)
    return cleared


def is_same_score(expected: bytes, actual: bytes) -> bool:
    """Redis's algorithm, Grisu2, does not always find the shortest or the nearest digits."""
    number = rb"-?\d+(\.\d+)?(e[-+]\d+)?"
    is_long = len(re.sub(rb"e.*|\D", b"", expected).strip(b"0")) >= 16
    return is_long and all(re.fullmatch(number, t) for t in (expected, actual)) and float(expected) == float(actual)


def is_same(name: str, expected: Reply, actual: Reply) -> bool:
    if expected == actual:
        return True
    if expected.kind != actual.kind or len(expected.items) != len(actual.items):
        return False
    if name in ("smembers", "sunion", "sinter", "sdiff", "keys"):
        return bool(expected.items) and sorted(expected.items) == sorted(actual.items)
    if expected.items:
        names = [name, "smembers"] if name == "sscan" else [name] * len(expected.items)
        return all(map(is_same, names, expected.items, actual.items))
    if name.startswith("sort") and expected.kind == "$":
        return expected.text.partition(b"\0")[0] == actual.text.partition(b"\0")[0]
    if name in ("ttl", "pttl", "expiretime", "pexpiretime") and expected.kind == ":":
        unit = 1 if name.startswith("p") else 1000
        first, second = (int(reply.text) * unit for reply in (expected, actual))
        is_fixed = name.endswith("time") and (first in TIMES or first / 1000 in TIMES)
        return not is_fixed and min(first, second) > 0 and abs(first - second) <= TOLERANCE * 1000
    return name.startswith("z") and expected.kind in "$," and is_same_score(expected.text, actual.text)


def is_possible_choice(command: Command, listing: Reply, expected: Reply, actual: Reply) -> bool:
    """Whether Redis, whose own choice is `expected`, could have chosen `actual` from the members in `listing`."""
    if expected.blanked() != actual.blanked():
        return False
    if expected.kind not in "$*~":
        return True
    name = name_of(command)
    known, chosen = listing.leaves(), actual.leaves()
    values = dict(zip(known, known) if RANDOM[name] == "SMEMBERS" else zip(known[::2], known[1::2]))
    members = chosen[::2] if len(command) == 4 else chosen
    may_repeat = len(command) > 2 and command[2].startswith(b"-")
    return (
        all(member in values for member in members)
        and (may_repeat or len(set(members)) == len(members))
        and (len(command) < 4 or all(is_same(name, values[m], value) for m, value in zip(members, chosen[1::2])))
    )


class Pair:
    """A connection to each server, in the same protocol."""

    def __init__(self, redis_port: int, quoral_port: int, protocol: int, log: list[Command]) -> None:
        self.redis = Connection(redis_port, protocol)
        self.quoral = Connection(quoral_port, protocol)
        self.log = log

    def require(self, is_right: bool, command: Command, expected: object, actual: object) -> None:
        if not is_right:
            has_key = len(command) > 1 and command[1] in ALL_KEYS
            earlier = [c for c in self.log if not has_key or command[1] in c][-15:]
            history = "".join(f"\n  {c}" for c in earlier)
            raise Difference(
                f"{command} at {self.quoral.name}\nRedis:  {expected}\nQuoral: {actual}\n"
                f"The last commands that were sent{' for this key' * has_key}:{history}"
            )

    def pipeline(self, commands: list[Command]) -> None:
        """A transaction must be whole in it."""
        self.log += commands
        commands = with_errno_cleared(commands)
        queued: list[Command] = []
        for command, expected, actual in zip(commands, self.redis.pipeline(commands), self.quoral.pipeline(commands)):
            name = name_of(command)
            if name == "exec" and expected.items and expected.kind == actual.kind and len(actual.items) == len(queued):
                for step, first, second in zip(queued, expected.items, actual.items):
                    self.require(is_same(name_of(step), first, second), step, f"in EXEC {first}", second)
            else:
                self.require(is_same(name, expected, actual), command, expected, actual)
            if expected == Reply("+", b"QUEUED"):
                queued.append(command)
            elif name in ("exec", "discard"):
                queued = []

    def random_choice(self, command: Command) -> None:
        self.log.append(command)
        listing = self.redis.call(words(RANDOM[name_of(command)], b"".join(command[1:2])))
        expected, actual = self.redis.call(command), self.quoral.call(command)
        self.require(is_possible_choice(command, listing, expected, actual), command, (expected, listing), actual)
        if name_of(command) == "spop" and sorted(expected.leaves()) != sorted(actual.leaves()):
            # Redis takes back its own choice, and follows that of Quoral.
            for name, reply in ((b"SADD", expected), (b"SREM", actual)):
                self.redis.call([name, command[1], *(leaf.text for leaf in reply.leaves())])

    def has_fixed_order(self, command: Command) -> bool:
        """Whether the reply to a `ZSCAN` or an unsorted `SORT` has a defined order for the key as it is now."""
        key = b"".join(command[1:2])
        if is_unsorted(command):
            return self.redis.call([b"TYPE", key]).text != b"set"
        return self.redis.call([b"OBJECT", b"ENCODING", key]).text != b"skiplist"

    def scan(self, options: list[bytes]) -> None:
        found: list[set[Reply]] = []
        for connection in (self.redis, self.quoral):
            found.append(set())
            cursor = None
            while cursor != b"0":
                command = [b"SCAN", cursor or b"0", *options]
                reply = connection.call(command)
                self.require(len(reply.items) == 2, command, "a cursor and keys", reply)
                cursor = reply.items[0].text
                found[-1].update(reply.items[1].items)
        self.log.append(command)
        self.require(found[0] == found[1], command, *map(sorted, found))

    def check_table(self) -> None:
        """Each command on keys must have a generator, and Redis's arity and positions of keys."""
        names = {item.text.decode() for item in self.quoral.call([b"COMMAND", b"LIST"]).items}
        self.require(names >= set(COMMANDS), [b"COMMAND", b"LIST"], sorted(set(COMMANDS) - names), "none of these")
        for name in sorted(names):
            command = [b"COMMAND", b"INFO", name.encode()]
            expected, actual = (side.call(command).items[0].items for side in (self.redis, self.quoral))
            if expected and expected[3].text != b"0":
                if name not in (*COMMANDS, "watch"):
                    raise Difference(f"generator.py has no form for the command {name}")
                self.require(expected[:2] + expected[3:6] == actual[:2] + actual[3:6], command, expected, actual)


def plain_commands(generator: Generator, most: int, only_key: bytes | None = None) -> list[Command]:
    """Up to `most` commands, of which each has only one right reply."""
    commands = (generator.command(only_key) for _ in range(generator.random.randint(1, most)))
    return [command for command in commands if has_one_reply(command)]


def transaction(generator: Generator, pair: Pair, other: Pair) -> None:
    """A transaction on one key or on several, which another client may change after `WATCH`."""
    key = generator.random.choice(ALL_KEYS)
    only_key = key if generator.chance(0.5) else None
    if generator.chance(0.5):
        more_keys = [] if only_key else generator.random.sample(ALL_KEYS, 3)
        pair.pipeline([[b"WATCH", key, *more_keys]])
        for command in plain_commands(generator, 2, only_key):
            if FALSE_ALARMS.isdisjoint(map(bytes.upper, command)):
                other.pipeline([command])
        if generator.chance(0.1):
            pair.pipeline([[b"UNWATCH"]])
    steps = plain_commands(generator, 8, only_key)
    if generator.chance(0.1):
        steps.append(generator.random.choice([[b"MULTI"], [b"WATCH", key], [b"UNWATCH"]]))
    ends = [[generator.word("EXEC" if generator.chance(0.9) else "DISCARD")]]
    pair.pipeline([[b"MULTI"], *steps, *ends * (2 if generator.chance(0.05) else 1)])


def play_round(generator: Generator, pairs: list[Pair]) -> None:
    pair, other = generator.random.sample(pairs, 2)
    pick = generator.random.choice
    commands = [generator.command() for _ in range(generator.random.randint(1, 60))]
    pair.pipeline([command for command in commands if has_one_reply(command)])
    for command in commands:
        if name_of(command) in RANDOM:
            pair.random_choice(command)
        elif not has_one_reply(command) and pair.has_fixed_order(command):
            pair.pipeline([command, [b"MULTI"], command, [b"EXEC"]])
    transaction(generator, pair, other)
    if generator.chance(0.1):
        # Redis counts a key that has expired until a command looks at it.
        pair.pipeline([[b"EXISTS", *ALL_KEYS], [b"DBSIZE"], [b"KEYS", generator.word("pattern")]])
        pair.scan(generator.arguments("MATCH,pattern? TYPE,STRING|TYPE,ZSET??") + [b"COUNT", pick([b"3", b"100"])])
    # A value of the wrong kind would keep the commands for its key failing.
    kind = pick(list(KEYS))
    for key in KEYS[kind]:
        if pair.redis.call([b"TYPE", key]).text.decode() not in (kind.replace("lex", "zset"), "none"):
            pair.pipeline([[b"DEL", key]])


def compare(redis_port: int, quoral_ports: list[int], seed: int, count: int) -> list[Command]:
    """Sends at least `count` commands to empty servers, and returns them."""
    log: list[Command] = []
    pairs = [Pair(redis_port, port, protocol, log) for port in quoral_ports for protocol in (2, 3)]
    pairs[0].check_table()
    generator = Generator(seed)
    while len(log) < count:
        play_round(generator, pairs)
    reads = ["PEXPIRETIME", "GET", "LRANGE 0 -1", *RANDOM.values()]
    pairs[0].pipeline([words(read, key) for key in ALL_KEYS for read in reads])
    return log


def check_canaries() -> None:
    """The comparison must refuse replies that are almost right."""

    def array(text: str) -> Reply:
        return Reply("*", items=tuple(Reply("$", word) for word in text.encode().split()))

    for name, expected, actual in [
        ("lrange", array("a b"), array("b a")),
        ("smembers", array("a b"), array("a a")),
        ("smembers", Reply("-", b"ERR a"), Reply("-", b"ERR b")),
        ("lpop", Reply("*-1"), Reply("$-1")),
        ("zscore", Reply(",", b"1e+21"), Reply(",", b"1e21")),
        ("zscore", Reply(",", b"0.30000000000000004"), Reply(",", b"0.3")),
        ("ttl", Reply(":", b"-1"), Reply(":", b"-2")),
        ("pttl", Reply(":", b"1000000"), Reply(":", b"2000000")),
        ("expiretime", Reply(":", b"%d" % TIMES[0]), Reply(":", b"%d" % (TIMES[0] + 1))),
    ]:
        assert not is_same(name, expected, actual), (name, expected, actual)
    for wrong in ("a 1", "a 1 a 1", "a 1 c 2", "a 2 b 1"):
        command = words("HRANDFIELD 2 WITHVALUES", b"key")
        assert not is_possible_choice(command, array("a 1 b 2"), array("b 2 a 1"), array(wrong)), wrong


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("quoral", help="the program to test")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--commands", type=int, default=5_000, help="how many to send, at least")
    args = parser.parse_args()
    check_canaries()
    with servers.redis(*REDIS_OPTIONS) as port, servers.quoral(args.quoral, *QUORAL_OPTIONS) as cluster:
        try:
            log = compare(port, cluster.ports, args.seed, args.commands)
        except (Difference, OSError) as error:
            replay = shlex.join([sys.argv[0], args.quoral, "--seed", str(args.seed), "--commands", str(args.commands)])
            sys.exit(f"FAILED: {error}\nTo replay it: {replay}")
    print(f"{len(log)} commands with {len(set(map(name_of, log)))} names were answered as by Redis (seed {args.seed})")


if __name__ == "__main__":
    main()
