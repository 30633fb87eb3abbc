"""RedisShake copies a Redis while it takes writes. Afterwards each key has the same value and time to live."""

import contextlib
import pathlib
import subprocess
import tempfile
import time
from collections.abc import Callable

import redis
import servers

CONFIGURATION = """
[sync_reader]
address = "127.0.0.1:{source}"
[redis_writer]
address = "127.0.0.1:{target}"
[advanced]
target_redis_proto_max_bulk_len = 0
"""
ODD = bytes(range(256))
READS = {b"string": "GET", b"hash": "HGETALL", b"list": "LRANGE", b"set": "SMEMBERS", b"zset": "ZRANGE"}
ARGUMENTS = {b"list": (0, -1), b"zset": (0, -1, "WITHSCORES")}


def wait_until(condition: Callable[[], object], *passing_errors: type[Exception]) -> None:
    deadline = time.monotonic() + 120
    while True:
        with contextlib.suppress(*passing_errors if time.monotonic() < deadline else ()):
            if condition():
                return
        assert time.monotonic() < deadline, "waited for two minutes"
        time.sleep(0.05)


def write(client: redis.Redis, name: bytes) -> None:
    pipeline = client.pipeline()
    pipeline.set(b"string" + name, ODD, ex=3600).incr("count").hset(b"hash" + name, ODD, b"").rpush("queue", name, ODD)
    pipeline.sadd(b"set" + name, ODD, 1, 2).zadd(b"zset" + name, {ODD: 0.1, "a": "-inf"}).expire(b"zset" + name, 7200)
    pipeline.lpop("queue").spop(b"set" + name).incrbyfloat("sum", 0.1).delete(b"hash" + name[:-1]).execute()


def contents(client: redis.Redis) -> dict[bytes, object]:
    found: dict[bytes, object] = {}
    for key in client.scan_iter(count=1000):
        kind = client.type(key)
        value = client.execute_command(READS.get(kind, "EXISTS"), key, *ARGUMENTS.get(kind, ()))
        found[key] = (kind, value, client.ttl(key) > 0)
    return found


def check(target: int) -> None:
    with servers.redis("--repl-diskless-sync-delay", "0") as source, tempfile.TemporaryDirectory() as folder:
        pairs = [[redis.Redis("127.0.0.1", port, db) for port in (source, target)] for db in (0, 1)]
        for db, (original, _) in enumerate(pairs):
            original.rpush("queue", *range(db, 3000))
            write(original, ODD)
        pathlib.Path(folder, "shake.toml").write_text(CONFIGURATION.format(source=source, target=target))
        shake = subprocess.Popen(["redis-shake", "shake.toml"], cwd=folder)

        def write_and_look() -> bool:
            assert shake.poll() is None, "RedisShake has stopped"
            for original, _ in pairs:
                write(original, original.get("count"))
            return int(pairs[1][1].get("count") or 0) > 20

        try:
            started = time.monotonic()
            wait_until(write_and_look)
            # Commands on different keys may overtake each other, so the arrival of a last write would prove nothing.
            wait_until(lambda: all(contents(original) == contents(copy) for original, copy in pairs))
        finally:
            shake.kill()
            shake.wait()
        # RedisShake sends the remaining time of the keys in the snapshot, so these live longer by the time under way.
        delay_ms = 1000 * (time.monotonic() - started)
        for original, copy in pairs:
            for key in original.scan_iter():
                assert -1 <= copy.pexpiretime(key) - original.pexpiretime(key) <= delay_ms, key
