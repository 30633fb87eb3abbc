#!/usr/bin/env python3
"""Sends the same Lua scripts to Quoral and to the `redis-server` of the PATH, and compares the replies.

The keys of each script are empty at first. The unit tests in src/lua cover the sandbox and the limits.
"""

from __future__ import annotations

import argparse
import hashlib
import sys

import servers
from compare import Connection, Reply

#: One script on each line, which an indented line continues. `K` stands for `KEYS[1]`, and `call` for `redis.call`.
#: `error({})` would crash Redis 7.2.
SCRIPTS = r"""
return {KEYS, ARGV, #ARGV[2]}
return {1, -2.9, 'a\0\255', true, false, {}, {{2 ^ 53}}, cjson.null, type, nil, 'after nil'}
local nothing
return {{ok = 'a\r\nb'}, {err = 'MY error'}, {err = 'word'}, {ok = 1}, {double = 1.5}, {double = 1 / 0}}
return {{map = {a = {set = {b = 1}}}}, {verbatim_string = {format = 'txt', string = 'text'}}}
redis.setresp(3) return {true, false}
redis.setresp(4)
return {redis.status_reply('FINE'), redis.error_reply('MY error'), redis.error_reply('-MY error')}
return {redis.error_reply('word'), redis.error_reply(1), redis.status_reply()}
return {redis.sha1hex(''), redis.sha1hex(12), redis.replicate_commands(), redis.LOG_WARNING}
redis.log(redis.LOG_DEBUG, 'text') return {redis.REDIS_VERSION:sub(1, 4), math.floor(redis.REDIS_VERSION_NUM / 256)}
return {call('get', K), call('set', K, 1), call('set', K, 1).ok, call('incr', K), call('get', K), call('ping')}
call('rpush', K, 1, 0.1, -0.0, 1e15, 1e17, 1e21, 1 / 3, 1e-7, 1 / 0) return call('lrange', K, 0, -1)
call('hset', K, 'a', 1) return {call('hgetall', K), call('hmget', K, 'b', 'a')}
call('hset', K, 'a', 1) redis.setresp(3) return {call('hgetall', K), type(call('hget', K, 'b'))}
call('sadd', K, 'a') local before = call('smembers', K) redis.setresp(3) return {before, call('smembers', K).set.a}
call('zadd', K, 1.5, 'a') return {call('zscore', K, 'a'), call('zrange', K, 0, -1, 'withscores')}
call('zadd', K, 1.5, 'a') redis.setresp(3) return {call('zscore', K, 'a'), call('zrange', K, 0, -1, 'withscores')}
local time = call('time') return {#time, type(time[1]), tonumber(time[2]) < 1e6}
call('set', K, 'kept') return call('incr', K)
call('set', K, 'a') return {redis.pcall('lpop', K), redis.pcall('lpop', K).err, pcall(call, 'lpop', K)}
return {redis.pcall(), redis.pcall('nothing'), redis.pcall('get'), redis.pcall('get', {}), redis.pcall('get', nil)}
call('nothing')
error('text')
error('text', 0)
error({err = 'MY error'})
error(redis.error_reply('MY error'))
error()
error(12)
return 1 + {}
return missing
created = 1
return (
return {pcall(error, {err = 'MY error'})}, 2
return {select(2, pcall(error, {1})), pcall(math.max, 1, 2)}
return {xpcall(function() error('text') end, function(text) return text .. '!' end)}
return {xpcall(function() call('nothing') end, function(thrown) return thrown.err end)}
return {select('#', unpack({}, 1, 3)), unpack({1, 2, 3}, 2)}
local t = {3, 1} table.insert(t, 2) table.insert(t, 1, 9) return {table.remove(t, 2), table.remove(t), t}
local t, u = {3, 1, 2}, {1, 3, 2} table.sort(t) table.sort(u, function(a, b) return a > b end) return {t, u}
return {('%5.2f %s %d'):format(1, 'a', '3'), ('ab'):rep(2), ('ab'):rep(-1), string.char(65), math.min('2', 3)}
return {{('a.b'):find('.', 1, true)}, {('k=12'):match('(%a)=(%d+)')}, {('a b'):gsub('%a', string.upper)}}
local t = {} for word in string.gmatch(1234, '..') do t[#t + 1] = word end return t
math.randomseed(7) return {math.random(1000), math.random(-5, 5), tostring(math.random())}
return {bit.band(-1, 255, 15), bit.bor(2 ^ 31, 1), bit.bxor(5, -2), bit.bnot(0), bit.tobit(2 ^ 32 + 1)}
return {bit.lshift(3, 31), bit.rshift(-1, 28), bit.rshift(-1, 0), bit.arshift(-256, 4)}
return cjson.encode({1, 0.1, 1e14, 2 ^ 53, -1 / 3, 'a/"\\\n\1\127\255', true, cjson.null})
return cjson.encode({{}, {a = {[3] = 1}}, {[0] = 1}})
return cjson.encode({[20] = 1})
return cjson.encode(0 / 0)
return cjson.encode({type})
return cjson.encode({[true] = 1})
return cjson.decode(' [1, -2.5e1, "\\u00e9\\ud83d\\ude00\\n\\/\255", true, null, [], {"ok": "yes"}] ')
return {cjson.decode('{"a": null}').a == cjson.null, cjson.decode(12)}
local t = {'', '[1,]', '{"a" 1}', '{1: 1}', '1 1'} for i, s in ipairs(t) do t[i] = pcall(cjson.decode, s) end return t
return {(pcall(cjson.decode, '"a')), (pcall(cjson.decode, '"\\ud83d"')), (pcall(cjson.decode, '"\\x"'))}
return cjson.decode('text')
return each(cjson.decode, {'', '[1,]', '[,', '{"a" 1}', '{"a"}', '{1: 1}', '{"a":1,}', '1 1', '[1 true]', '[1:',
  '{null'})
return each(cjson.decode, {'"a', '"\\ud83d"', '"\\x"', '{"a\0"', '.5', '-', '0x1F', '+1', '1.', '007', 'inf', '1\0',
  '[] []'})
return {try(cjson.encode), try(cjson.encode, 1, 2), try(cjson.decode, {}), cjson.encode({[1.5] = -0.0, [-1] = 1e100})}
return each(bit.tobit, {3.7, -3.7, 2.5, 3.5, -0.5, 2 ^ 31, 2 ^ 40 + 5, 2 ^ 53, 1e300, 1 / 0, '0x10', 'a', {}, true})
return {bit.tohex(255), bit.tohex(-1, -4), bit.tohex(0x1234, 2), bit.tohex(1, 0), bit.tohex(1, 99),
  bit.tohex(1, -2 ^ 31)}
return {bit.rol(0x12345678, 12), bit.ror(1, 33), bit.bswap(0x12345678), bit.lshift(1.6, 1.6), bit.band(1.5, '3'),
  bit.bor(-1)}
return {bit.arshift(-1, -1), bit.lshift(-3, 63), bit.bxor(1, 2, 4.6), try(bit.band, 1, nil), try(bit.bnot)}
local n = bit.lshift(1) return n
local t, n = {}, 0 for i = 1, 200 do table.insert(t, 1, i) end while #t > 0 do n = n + table.remove(t, 1) end return n
local t = setmetatable({1, 2}, {__newindex = error, __index = error}) table.insert(t, 1, 0) table.insert(t, 9,
  9) return t
local t = {1, 2} return {select('#', table.remove(t, 3)), select('#', table.remove(t, -2 ^ 30)), table.remove(t,
  '1.9'), t}
return {try(table.insert, {}), try(table.insert, {}, 1, 2, 3), try(table.insert, nil, 1), try(table.remove, 1, 1)}
table.insert(nil, 1, 1)
table.insert({}, 'a', 1)
return try(table.sort, {1, 'a'})
local s = string.format('%d', 'a') return s
local s = string.gsub('a', 'a', {a = {}}) return s
local s = string.find('a', '(a') return s
return {try(string.gsub, 'a', 'a', true), try(string.gsub, 'a', 'a', '%2'), try(string.find, nil, 'a'),
  try(string.rep, 'a', {})}
return {try(string.match, 'a', '[a'), try(string.match, 'a', '%'), try(string.gsub, 123, 2, 4),
  try(string.gsub, 'ab', '', '-')}
return {try(string.find, 'a\0b', '%z'), try(string.find, 'a\0b', '\0'),
  try(string.find, 'ab', 'b', 9)}
local t = {} table.foreachi({5, 6}, function(i, v) t[i] = v end)
  return {t, table.foreach({a = 1}, type), string.gfind('ab', '.')()}
return {table.getn({1}), table.maxn({[5] = 1}), math.mod(7, 3),
  math.fmod(-7, 3), tostring(2 ^ 63), tonumber('0x10'), tonumber('z', 36)}
math.randomseed(-1.5) return {math.random(2.9), math.random(-9.9, -1.9), math.random('5'), try(math.random, 0),
  try(math.random, 2, 1)}
math.randomseed(3) return {math.random(2 ^ 31 - 1), try(math.random, 1, 2, 3), try(math.random, nil),
  math.random(2 ^ 32 + 9)}
return {1 / 0, -1 / 0, 0 / 0, 2 ^ 63, -2 ^ 63, 1e300, 2 ^ 62}
redis.set_repl(redis.REPL_ALL)
  return {redis.REPL_NONE, redis.REPL_AOF, redis.REPL_SLAVE, redis.REPL_REPLICA, redis.breakpoint()}
return each(cmsgpack.pack, {0, 127, 128, 255, 256, 65535, 65536, 2 ^ 32, 2 ^ 53, 2 ^ 63, 0.5, 0.1, 1 / 0, 1e300,
  true, false})
return each(cmsgpack.pack, {-1, -32, -33, -128, -129, -32768, -32769, -2 ^ 31, -2 ^ 31 - 1, -2 ^ 63, type, cjson.null})
return each(cmsgpack.pack, {'', ('a'):rep(31), ('a'):rep(32), ('a'):rep(256), {}, {1, {2}}, {a = 1}, {[2] = 1},
  {[0.5] = 1}})
local t, u = {}, {} for i = 1, 20 do t, u[i] = {t}, i end return {cmsgpack.pack(t, nil, u), try(cmsgpack.pack)}
local t = {-200, 70000, -2 ^ 40, 'a', {x = 'y'}, true}
  return {cjson.encode(cmsgpack.unpack(cmsgpack.pack(t))), cmsgpack.unpack('\1\2')}
return each(cmsgpack.unpack, {'', '\162a', '\196\1a', '\193', '\202\63\192\0\0', '\207' .. ('\255'):rep(8),
  '\220\0\1\1', '\222\0\0', 5})
return {try(cmsgpack.unpack_one, '\1\2'), try(cmsgpack.unpack_one, '\1\2', 1),
  try(cmsgpack.unpack_limit, '\1\2\3', 2, 1)}
return {try(cmsgpack.unpack_one, '\1', 2), try(cmsgpack.unpack_one, '\1', -1), try(cmsgpack.unpack_limit, '\1\2', 0, 1)}
return {struct.pack('>bBhHi3I', -1, 255, -2, 513, -3, 4.9), struct.pack('<lLfdx', -1, 2 ^ 63, 1.5, 0.1),
  struct.pack('i12', -1)}
return {struct.pack('dLc0s', 1, 2, 'ab', 'cd'), struct.pack('!bdbh!2bi', 1, 2, 3, 4, 5, 6),
  struct.pack('c2c', 'abc', 12)}
return {try(struct.unpack, '>bBhi3', '\255\255\255\254\255\255\253'),
  try(struct.unpack, 'Bc0sf', '\2abcd\0\0\0\192\63')}
return {try(struct.unpack, 'b', 'ab', 2), try(struct.unpack, 'b', 'a', 0), try(struct.unpack, 'i', 'a'),
  try(struct.unpack, 's', 'a')}
return {try(struct.unpack, 'c0', 'a'), try(struct.unpack, '!4bL', ('\255'):rep(12)), try(struct.pack, 'c3', 'a'),
  try(struct.pack, 'b', 'x')}
return each(struct.size, {'', 'bi', '!bi', '!4 b d', 'c9x', 's', 'c0', 'i33', '!3', '?', 'c99999999999', '!bi3'})
call('msetnx', K, 'a') return {call('msetnx', K, 'b'), call('rename', K, K), call('renamenx', K, K), call('get', K)}
call('rpush', K, 2, 1, 3) return {call('lmove', K, K, 'left', 'right'), call('sort', K, 'desc'), call('lmpop', 1, K,
  'left')}
"""
#: These have a second key, `L`, and a third that is empty text.
ON_TWO_KEYS = r"""
return {call('incr', K), call('incrby', L, 5), call('mget', K, L, KEYS[3]), call('exists', K, L, K)}
call('set', L, 1, 'pxat', 4102444800123) return {call('rename', L, K), call('pexpiretime', K)}
call('hset', K, 'a', 1) call('copy', K, L) call('hset', K, 'b', 2) return {call('hgetall', K), call('hgetall', L)}
return {call('msetnx', K, 1, L, 2), call('msetnx', K, 3, L, 4), call('renamenx', K, L), call('copy', K, L)}
call('rpush', K, 1, 2) return {call('rpoplpush', K, L), call('lmove', K, L, 'left', 'right'), call('lrange', L, 0, -1)}
call('sadd', K, 1, 2) return {call('smove', K, L, 1), call('sunion', K, L), call('zunion', 2, K, L, 'weights', 1, 2)}
call('rpush', K, 1) call('set', L, 'kept') return call('rpoplpush', K, L)
call('set', K, 1) return {call('del', K, L), call('publish', L, 0), redis.pcall('publish', L)}
call('incr', K) return {pcall(call, 'incr', L)}
return {call('get', K), call('get', L)}
"""
#: `try` lists the results of a call, or its error without the name of the function.
#: `each` tries a function on each item.
PREFIX = b"""local K, L, call = KEYS[1], KEYS[2], redis.call
local function tried(is_ok, ...) return is_ok and {...} or (...):gsub("to '.-'", ''):gsub('^user_script:%d+: ', '') end
local function try(...) return (tried(pcall(...))) end
local function each(f, items) for i, item in ipairs(items) do items[i] = try(f, item) end return items end
"""
WRITE = b"return redis.call('incr', KEYS[1])"
READ = b"return redis.call('get', KEYS[1])"
FIRST_LINES = [b"#!lua", b"#!lua flags=", b"#!lua flags=no-writes,allow-stale", b"#!lua flags=a", b"#!lua a", b"#!js"]
KEY = [b"1", b"key"]
#: This uses the key whose position its argument gives.
CHOOSE = b"return {redis.call('incr', KEYS[tonumber(ARGV[1])]), KEYS, ARGV}"


def sha(script: bytes) -> bytes:
    return hashlib.sha1(script, usedforsecurity=False).hexdigest().encode()


def cases() -> list[list[list[bytes]]]:
    """The commands of each case. Those of a case without `MULTI` go to the nodes in turn."""
    lines = SCRIPTS.replace("\n  ", " ").encode().strip().splitlines()
    found = [[[b"EVAL", PREFIX + line, *KEY, b"a", b"\0\xff"]] for line in lines]
    for name in (b"EVAL", b"EVAL_RO"):
        for line in ON_TWO_KEYS.encode().strip().splitlines():
            found.append([[name, PREFIX + line, b"3", b"key", b"second", b""]])
        found.append([[name, b"return redis.call('publish', 'channel', 'text')", b"0"]])
        for first in (b"", *FIRST_LINES):
            found.append([[name, first + b"\n" + script, *KEY] for script in (WRITE, READ)])
    found += [
        [[b"EVAL", b"return #KEYS", count] for count in (b"0", b"1", b"-1", b"x")],
        [[b"EVAL", b"return redis.call('incr', KEYS[2])", b"2", b"key", b"key"], [b"EVAL", b"#!lua", b"0"]],
        [
            [b"EVAL", CHOOSE, b"2", b"key", b"unused", b"1"],
            [b"EVAL", b"#!lua\n" + CHOOSE, b"3", b"", b"unused", b"key", b"3"],
            [b"SCRIPT", b"LOAD", CHOOSE],
            [b"EVALSHA", sha(CHOOSE), b"2", b"unused", b"key", b"2"],
            [b"EVALSHA", sha(b"unknown"), b"2", b"unused", b"key"],
            [b"EVAL_RO", b"return redis.call('get', KEYS[2])", b"2", b"unused", b"key"],
            [b"EVAL", b"redis.call('lpop', KEYS[2])", b"2", b"unused", b"key"],
            [b"EVAL", b"return KEYS", b"2", b"a", b"b"],
        ],
        [
            [b"WATCH", b"key"],
            [b"MULTI"],
            [b"MSETNX", b"key", b"1"],
            [b"RENAME", b"key", b"key"],
            [b"EVAL", CHOOSE, b"2", b"unused", b"key", b"2"],
            [b"EVAL", b"return KEYS", b"1", b"unused"],
            [b"EVALSHA", sha(b"unknown"), b"2", b"unused", b"key"],
            [b"EXEC"],
        ],
        [[b"MULTI"], [b"RENAME", b"key", b"key"], [b"SET", b"key", b"1"], [b"RENAMENX", b"key", b"key"], [b"EXEC"]],
        [
            [b"WATCH", b"key", b"unused"],
            [b"MULTI"],
            [b"INCR", b"key"],
            [b"EVAL", CHOOSE, b"2", b"key", b"second", b"2"],
            [b"EVALSHA", sha(b"unknown"), b"1", b"second"],
            [b"MSET", b"key", b"1", b"second"],
            [b"EXEC"],
        ],
        [[b"SCRIPT", b"LOAD", b"return ("], [b"SCRIPT", b"EXISTS", sha(b"return (")]],
        [
            # Once at each node, because the others keep what they have cached (docs/redis.md).
            *[[b"SCRIPT", b"FLUSH"]] * 3,
            [b"EVALSHA", sha(WRITE), *KEY],
            [b"SCRIPT", b"LOAD", WRITE],
            [b"EVALSHA", sha(WRITE), *KEY],
            [b"EVALSHA", sha(WRITE).upper(), *KEY],
            [b"EVALSHA_RO", sha(WRITE), *KEY],
            [b"SCRIPT", b"EXISTS", sha(WRITE), sha(READ)],
        ],
        [
            [b"MULTI"],
            [b"EVAL", WRITE, *KEY],
            [b"EVAL", b"redis.call('incr', KEYS[1]) error('text')", *KEY],
            [b"INCR", b"key"],
            [b"EVAL", b"return 1", b"0"],
            [b"EVAL_RO", READ, *KEY],
            [b"EXEC"],
        ],
    ]
    return found


def replies(connections: list[Connection], case: list[list[bytes]]) -> list[Reply]:
    """The reply to each command, and then what the keys hold."""
    connections[0].call([b"DEL", b"key", b"second"])
    step = 0 if [b"MULTI"] in case else 1
    commands = [*case, [b"TYPE", b"key"], [b"GET", b"key"], [b"GET", b"second"]]
    return [connections[step * index % len(connections)].call(command) for index, command in enumerate(commands)]


def check_stopped_scripts(nodes: list[Connection]) -> None:
    """Redis has none of these limits. In Quoral a script that exceeds one loses its earlier writes."""
    for ending, expected in [
        (b"while true do pcall(type, 1) end", b"ERR The script exceeded"),
        (b"local s = 'x' while true do s = s .. s end", b"ERR The script exceeded"),
        (b"pcall(redis.call, 'get', 'other')", b"CROSSSLOT"),
    ]:
        answer, kind, *_ = replies(nodes, [[b"EVAL", b"redis.call('incr', KEYS[1]) " + ending, *KEY]])
        assert answer.text.startswith(expected) and kind == Reply("+", b"none"), (ending, answer, kind)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quoral", help="the program to test")
    failures = 0
    with servers.quoral(parser.parse_args().quoral) as cluster, servers.redis() as port:
        for protocol in (2, 3):
            redis = [Connection(port, protocol)]
            nodes = [Connection(node, protocol) for node in cluster.ports]
            check_stopped_scripts(nodes)
            for case in cases():
                expected, actual = replies(redis, case), replies(nodes, case)
                if expected != actual:
                    failures += 1
                    print(f"RESP{protocol}: {case}\n  Redis:  {expected}\n  Quoral: {actual}")
    if failures:
        sys.exit(f"FAILED: {failures} cases were not answered as by Redis")
    print(f"{len(cases())} cases of scripts were answered as by Redis, in RESP2 and RESP3")


if __name__ == "__main__":
    main()
