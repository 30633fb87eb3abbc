"""redis_copy.py copies a Redis at rest, and RedisShake one that takes writes. Each key is then compared."""

import contextlib
import pathlib
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable

import redis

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
Pairs = list[tuple[redis.Redis, redis.Redis]]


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


def fill(source: int, target: int) -> Pairs:
    pairs = [(redis.Redis("127.0.0.1", source, db), redis.Redis("127.0.0.1", target, db)) for db in (0, 1)]
    for db, (original, _) in enumerate(pairs):
        original.rpush("queue", *range(db, 3000))
        write(original, ODD)
    return pairs


def compare_expiry(pairs: Pairs, started: float) -> None:
    # Both programs send the remaining time, so a key lives longer by the time that it was under way.
    delay_ms = 1000 * (time.monotonic() - started)
    for original, copy in pairs:
        for key in original.scan_iter():
            assert -1 <= copy.pexpiretime(key) - original.pexpiretime(key) <= delay_ms, key


def with_script(source: int, target: int) -> None:
    pairs, started = fill(source, target), time.monotonic()
    pairs[0][0].zadd("large", {str(number): number / 7 for number in range(200)})
    pairs[1][0].xadd("stream", {"a": 1})
    for db, code in ((0, 0), (0, 0), (1, 1)):
        urls = [f"redis://127.0.0.1:{port}/{db}" for port in (source, target)]
        done = subprocess.run([sys.executable, "clients/python/examples/redis_copy.py", *urls], stderr=subprocess.PIPE)
        assert done.returncode == code == done.stderr.count(b"'stream' was not copied"), done.stderr
    pairs[1][0].delete("stream")
    assert all(contents(original) == contents(copy) for original, copy in pairs)
    compare_expiry(pairs, started)


def with_redis_shake(source: int, target: int) -> None:
    def write_and_look() -> bool:
        assert shake.poll() is None, "RedisShake has stopped"
        for original, _ in pairs:
            write(original, original.get("count"))
        return int(pairs[1][1].get("count") or 0) > 20

    pairs, started = fill(source, target), time.monotonic()
    pairs[0][0].config_set("repl-diskless-sync-delay", 0)
    with tempfile.TemporaryDirectory() as folder:
        pathlib.Path(folder, "shake.toml").write_text(CONFIGURATION.format(source=source, target=target))
        with subprocess.Popen(["redis-shake", "shake.toml"], cwd=folder) as shake:
            try:
                wait_until(write_and_look)
                # Commands on different keys may overtake each other, so the arrival of a last write proves nothing.
                wait_until(lambda: all(contents(original) == contents(copy) for original, copy in pairs))
            finally:
                shake.kill()
    compare_expiry(pairs, started)
