"""Seeded random Redis commands, right and wrong, on a few keys.

It leaves out what a comparison of two servers can't judge, and what exceeds a limit of Quoral:

- Times to live are long, and far from each other, so that no reply depends on the moment of a command.
- Ranges by name go only to sorted sets whose scores are all equal. For others Redis promises nothing.
- `SETRANGE` makes no large strings, and negative counts of random members are small.
- The index of `LSET` fits into 32 bits. Redis drops the higher ones, and replaces a wrong element.
"""

from __future__ import annotations

import random

Command = list[bytes]

EXPIRY = "EX,duration|PX,duration|EXAT,time|PXAT,time"
CONDITIONS = "NX|XX|GT|LT? NX|XX|GT|LT??"
LIMIT = "LIMIT,index,index?"
WEIGHTS = "WEIGHTS,score|WEIGHTS,score,score?"
WEIGHTED = f"{WEIGHTS} AGGREGATE,SUM|AGGREGATE,MIN|AGGREGATE,MAX? WITHSCORES?"
SORT = f"ALPHA? ASC|DESC? {LIMIT} GET,#?? GET,#|GET,NONE???"
SCAN = "cursor MATCH,pattern? COUNT,count??"

#: The arguments after the key, for each kind of key. A word in lower case is drawn from `Generator.word`. Commas join
#: words, `|` separates choices, each `?` halves the chance of a part, and `+` repeats it.
#: A form with `/` has the key where `self` stands before that sign, and only the part after it is ever spoilt.
#: `peer` is the same key or another one, mostly of the same kind.
FORMS = {
    "any": {
        "type ttl pttl expiretime pexpiretime persist": "",
        "del unlink exists touch mget": "key?? key?? key???",
        "copy": "self peer / REPLACE?",
        "rename renamenx": "self peer /",
        "expire pexpire": f"duration {CONDITIONS}",
        "expireat pexpireat": f"time {CONDITIONS}",
    },
    "string": {
        "get getdel strlen incr decr": "",
        "set": f"value NX|XX?? GET? {EXPIRY}|KEEPTTL? {EXPIRY}|KEEPTTL|NX|XX???",
        "getex": f"{EXPIRY}|PERSIST? {EXPIRY}|PERSIST???",
        "setex psetex": "duration value",
        "setnx getset append": "value",
        "mset": "value key,value?? key,value??",
        "msetnx": "self value peer,value? /",
        "lcs": "self self / LEN?? IDX? MINMATCHLEN,count? WITHMATCHLEN?",
        "getrange substr": "index index",
        "setrange": "count value",
        "incrby decrby": "integer",
        "incrbyfloat": "float",
    },
    "hash": {
        "hgetall hkeys hvals hlen": "",
        "hget hexists hstrlen": "member",
        "hdel hmget": "member+",
        "hset hmset": "member,value+",
        "hsetnx": "member value",
        "hincrby": "member integer",
        "hincrbyfloat": "member float",
        "hrandfield": "count|count,WITHVALUES?",
        "hscan": SCAN,
    },
    "list": {
        "llen": "",
        "lpush rpush lpushx rpushx": "element+",
        "lpop rpop": "count?",
        "lmove": "self peer / LEFT|RIGHT LEFT|RIGHT",
        "rpoplpush": "self peer /",
        "lmpop": "1,self|2,self,peer|0,self / LEFT|RIGHT COUNT,count?",
        "sort": f"self STORE,peer? BY,NOSORT?? / {SORT}",
        "lindex": "index",
        "lset lrem": "index element",
        "linsert": "BEFORE|AFTER element element",
        "lrange ltrim": "index index",
        "lpos": "element RANK,index? COUNT,count? MAXLEN,count??",
    },
    "set": {
        "scard smembers": "",
        "sadd srem smismember": "member+",
        "sismember": "member",
        "spop srandmember": "count?",
        "smove": "self peer / member",
        "sunion sinter sdiff": "self peer? peer?? /",
        "sunionstore sinterstore sdiffstore": "self peer peer? /",
        "sintercard": "1,self|2,self,peer|0,self / LIMIT,count?",
        "sort_ro": f"self / {SORT}",
        "sscan": SCAN,
    },
    "zset": {
        "zcard": "",
        "zadd": "NX|XX|GT|LT?? NX|XX|GT|LT??? CH? score,member+|INCR,score,member",
        "zincrby": "score member",
        "zrem zmscore": "member+",
        "zscore": "member",
        "zrank zrevrank": "member WITHSCORE?",
        "zpopmin zpopmax": "count?",
        "zrandmember": "count|count,WITHSCORES?",
        "zrange": f"index,index|bound,bound,BYSCORE|name,name,BYLEX REV? {LIMIT} WITHSCORES?",
        "zrevrange": f"index index {LIMIT}?? WITHSCORES?",
        "zrangebyscore zrevrangebyscore": f"bound bound WITHSCORES? {LIMIT}",
        "zrangebylex zrevrangebylex": f"name name {LIMIT}",
        "zcount zremrangebyscore": "bound bound",
        "zlexcount zremrangebylex": "name name",
        "zremrangebyrank": "index index",
        "zmpop": "1,self|2,self,peer / MIN|MAX COUNT,count?",
        "zrangestore": f"self peer / index,index|bound,bound,BYSCORE|name,name,BYLEX REV? {LIMIT} WITHSCORES???",
        "zunion zinter zdiff": f"1,self|2,self,peer|3,self,peer,peer|0,self / {WEIGHTED}",
        "zunionstore zinterstore zdiffstore": f"self 1,peer|2,peer,peer / {WEIGHTED}??",
        "zintercard": "1,self|2,self,peer / LIMIT,count?",
        "zscan": SCAN,
    },
    "none": {"ping": "value?", "echo": "value"},
}
COMMANDS = {name: (kind, form) for kind in FORMS for names, form in FORMS[kind].items() for name in names.split()}
#: The commands that fill values are more frequent, or most values would be empty.
NAMES = [*COMMANDS, *["set", "hset", "rpush", "sadd", "zadd", "zadd", "zadd", "zrange"] * 4]

KEYS = {
    kind: [kind.encode(), kind.encode() + b" \x00\xff\r\n{a}*"]
    for kind in ("string", "hash", "list", "set", "zset", "lex")
}
ALL_KEYS = [key for keys in KEYS.values() for key in keys]

#: In the year 2100 as seconds, and in the past as milliseconds; then that year as milliseconds.
TIMES = [4102444800, 4102444801, 4102444800_000, 4102444800_499, 4102444800_500, 4102444801_000]
HUGE = [2**31, 2**32, 2**53 + 1, 2**62, 2**63 - 2, 2**63 - 1, -(2**63) + 1, -(2**63)]
FLOATS = b"""0.1 0.2 -0.3 1.5 .5 5. +3 -0 0.0 1e3 1E-5 3.0e-7 1e15 1e17 1e21 1e23 1e308 -1e308 5e-324 1e-400 1e400
    1e4932 1e5000 1e-4940 1e-5000 0e999999999999999999999 inf -inf +Infinity nan 0x10 -0X1.8p1 0x.8 0x1p-18 0x1p99999
    0x 0x1p 1e 1e+ . 4611686018427387904 9007199254740993 123456789012345678901234567890 1700000000.123456""".split()
ODD = [b"", b" ", b" 1", b"1 ", b"\x00", b"1\x002", b"\xff\xfe", b"a\r\nb", "é".encode(), b"x" * 127, b"y" * 128]
MEMBERS = [*b"a b c ab abc B 1 2 10 -5 007 a* [a]".split(), b"", b"\x00\xff", b"m" * 200]
PATTERNS = rb"* ** a* *b* ? ?? a?c [ab]* [^a]* [a-c] [c-a]* [0-9]* a\* \[a] [\]a] [a [] [^ *[a- \ *s*t* *t".split()
#: What replaces an argument, or is put between two. None is a short time to live.
JUNK = [
    *ODD,
    *b"0 -1 -0 +1 01 1.5 abc ( [ - + 9223372036854775000 9223372036854775808 -9223372036854775808".split(),
    *b"NX XX GT GET EX PERSIST KEEPTTL CH INCR REV BYSCORE BYLEX LIMIT WITHSCORES WITHVALUES COUNT MATCH".split(),
]


class Generator:
    """The same seed gives the same commands."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        #: The key of the command that is being made.
        self.key = b""
        #: The other keys that it may name.
        self.peers = [b""]

    def chance(self, probability: float) -> bool:
        return self.random.random() < probability

    def word(self, kind: str) -> bytes:
        """An argument of this kind. A kind without small letters means itself, in any case."""
        pick, between = self.random.choice, self.random.randint
        if kind == kind.upper():
            return pick([kind, kind.lower(), kind.title()]).encode()
        word = {
            "self": lambda: self.key,
            "peer": lambda: pick(self.peers),
            "key": lambda: pick(ALL_KEYS if self.chance(0.2) else KEYS["string"]),
            "value": lambda: self.word(pick(["integer", "integer", "float", "member", "odd"])),
            "odd": lambda: pick([*ODD, self.random.randbytes(between(1, 300))]),
            "member": lambda: pick(MEMBERS),
            "element": lambda: pick(MEMBERS[:3] if self.chance(0.7) else MEMBERS),
            "integer": lambda: pick(HUGE) if self.chance(0.25) else between(-20, 20),
            "index": lambda: pick(HUGE) if self.chance(0.1) else pick([0, -1, between(-3, 3), between(-12, 12)]),
            "count": lambda: pick(HUGE[:-2]) if self.chance(0.05) else pick([between(0, 3), between(-9, 20)]),
            "float": lambda: pick([pick(FLOATS), between(-9, 9), self.random.uniform(-1, 1) * 10 ** between(-20, 25)]),
            "score": lambda: self.word("float") if self.chance(0.3) else between(-6, 6) / 2,
            "bound": lambda: pick([b"", b"("]) + pick([b"-inf", b"+inf", self.word("score"), self.word("score")]),
            "name": lambda: pick([b"-", b"+", b"(" + pick(MEMBERS), b"[" + pick(MEMBERS)]),
            "duration": lambda: pick([0, -1, 2**63 - 1, -(2**63)]) if self.chance(0.1) else between(1, 10**6) * 10**6,
            "time": lambda: pick([0, 1, -1]) if self.chance(0.1) else pick(TIMES),
            "cursor": lambda: pick([0, 0, 0, 7, -1, 2**64 - 1, 2**64]),
            "pattern": lambda: pick(PATTERNS),
        }[kind]()
        return word if isinstance(word, bytes) else str(word).encode()

    def arguments(self, form: str) -> list[bytes]:
        words: list[bytes] = []
        for part in form.split():
            if self.chance(0.5 ** part.count("?")):
                choice = self.random.choice(part.rstrip("?").split("|"))
                for _ in range(self.random.randint(1, 6) if choice.endswith("+") else 1):
                    words += map(self.word, choice.rstrip("+").split(","))
        return words

    def command(self, only_key: bytes | None = None) -> Command:
        """Any command. With `only_key`, one that names no other key, and mostly suits the kind of that one."""
        while True:
            name = self.random.choice(NAMES)
            kind, form = COMMANDS[name]
            own_keys = KEYS["zset"] + KEYS["lex"] if kind == "zset" else KEYS.get(kind, ALL_KEYS)
            key = only_key or self.random.choice(own_keys if self.chance(0.96) else ALL_KEYS)
            if only_key and key not in own_keys and self.chance(0.96):
                continue
            self.key = key
            if only_key or key in KEYS["lex"]:
                self.peers = [key]
            else:
                self.peers = [peer for peer in (own_keys if self.chance(0.8) else ALL_KEYS) if peer not in KEYS["lex"]]
            head, _, tail = form.rpartition("/")
            args = self.arguments(tail)
            if self.chance(0.12) and (tail or not head):
                at = self.random.randint(0, len(args))
                args[at : at + self.random.randint(0, 1)] = self.random.choices(JUNK, k=self.random.randint(0, 1))
            if name in ("zadd", "zincrby") and key in KEYS["lex"]:
                name, args = "zadd", [word for member in self.arguments("member+") for word in (b"0", member)]
            command = [self.word(name.upper()), *([] if kind == "none" else self.arguments(head or "self")), *args]
            if is_comparable(name, command, [only_key] if only_key else ALL_KEYS):
                return command[:1] if self.chance(0.005) else command


def is_comparable(name: str, command: Command, allowed_keys: list[bytes]) -> bool:
    """Whether the command keeps the rules at the head of this file, and names only allowed keys."""
    if "key" in COMMANDS[name][1]:
        return all(key in allowed_keys for key in command[1 :: 2 if name == "mset" else 1])
    if name.endswith(("bylex", "lexcount")) or (name.startswith("zrange") and b"BYLEX" in map(bytes.upper, command)):
        return command[1] in KEYS["lex"]
    if name.startswith("sort"):
        # The order of a set without sorting is open, and a pattern with a star reads other keys.
        words = [word.upper() for word in command[2:] if word not in ALL_KEYS]
        return not any(b"*" in word for word in words) and (b"BY" not in words or command[1] in KEYS["list"])
    if name in ("zunionstore", "zinterstore") and command[1] in KEYS["lex"]:
        return b"WEIGHTS" not in map(bytes.upper, command)
    if name == "lset" and command[2].lstrip(b"-").isdigit():
        return not 2**31 <= abs(int(command[2])) <= 2**63
    return not (name == "setrange" and command[2].isdigit() and 1000 < int(command[2]) < 2**63)
