"""Copies one database of a Redis to Quoral, with the times to live. It needs redis-py. Stop the writers first.

    python redis_copy.py redis://127.0.0.1:6380/0 redis://127.0.0.1:6379/0     # the source, then the target

Each key is replaced in one transaction, so it is safe to run this again. A key that can't be copied is named, the
others are still copied, and the exit code is 1.
"""

from __future__ import annotations

import sys
from concurrent.futures import ThreadPoolExecutor

import redis


def copy(source: redis.Redis, target: redis.Redis, key: bytes | str) -> None:
    kind = source.type(key)
    transaction = target.pipeline()
    transaction.delete(key)
    if kind == b"string":
        transaction.set(key, source.get(key) or b"")
    elif kind == b"hash":
        transaction.hset(key, items=[part for field in source.hgetall(key).items() for part in field])
    elif kind == b"list":
        transaction.rpush(key, *source.lrange(key, 0, -1))
    elif kind == b"set":
        transaction.sadd(key, *source.smembers(key))
    elif kind == b"zset":
        transaction.zadd(key, dict(source.zscan_iter(key, count=1000)))
    elif kind != b"none":
        raise redis.DataError(f"Quoral does not have the type {kind!r}")
    # -1 means that the key never expires, and -2 that it has expired by now.
    left_ms = source.pttl(key)
    if left_ms != -1:
        transaction.pexpire(key, left_ms)
    if left_ms != -2:
        transaction.execute()


def main(source: redis.Redis, target: redis.Redis) -> int:
    target.ping()
    cursor, failures = 0, 0
    with ThreadPoolExecutor(32) as threads:
        while True:
            cursor, keys = source.scan(cursor, count=1000)
            for key, done in [(key, threads.submit(copy, source, target, key)) for key in keys]:
                if error := done.exception():
                    print(f"{key!r} was not copied: {error}", file=sys.stderr)
                    failures += 1
            if cursor == 0:
                return 1 if failures else 0


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    sys.exit(main(redis.Redis.from_url(sys.argv[1]), redis.Redis.from_url(sys.argv[2])))
