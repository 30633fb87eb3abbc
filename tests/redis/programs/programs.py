"""redis-py with its lock, Django, django-redis, Flask-Session and limits. main.py describes the environment."""

import contextlib
import os
import signal
from concurrent.futures import ThreadPoolExecutor

import django.conf
import flask
import flask_session
import limits
import redis
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import BaseCache, caches
from move import wait_until

URL, CLUSTER_URL = (f"redis://127.0.0.1:{os.environ[f'{kind}PORT']}" for kind in ("", "CLUSTER_"))


def commands(client: redis.Redis | redis.RedisCluster, key: str) -> None:
    pipeline = client.pipeline(transaction=False)
    for number in range(20):
        pipeline.set(f"{key}:{number}", b"\xff\r\n%d" % number).get(f"{key}:{number}")
    assert pipeline.execute()[1::2] == [b"\xff\r\n%d" % number for number in range(20)]
    assert len(set(client.scan_iter(f"{key}:*"))) == 20
    assert client.pipeline(transaction=True).hset(key, "a", 1).hget(key, "a").execute() == [1, b"1"]
    assert client.register_script("return redis.call('HINCRBY', KEYS[1], 'a', ARGV[1])")([key], [2]) == 3
    assert client.hgetall(key) == {b"a": b"3"}
    with client.pipeline(transaction=True) as watching, contextlib.suppress(redis.WatchError):
        watching.watch(key)
        client.delete(key)
        watching.multi()
        watching.set(key, "late").execute()
    assert not client.exists(key)


def lock(client: redis.Redis) -> None:
    def count(_: int) -> None:
        with client.lock("lock", timeout=60, sleep=0.01) as held:
            assert held.extend(60) and client.ttl("lock") > 60
            client.set("guarded", int(client.get("guarded") or 0) + 1)

    assert len(list(ThreadPoolExecutor(4).map(count, range(20)))) == 20
    assert client.getdel("guarded") == b"20" and not client.exists("lock")


def django_sessions_and_cache() -> None:
    backends = {"default": "django.core.cache.backends.redis.RedisCache", "other": "django_redis.cache.RedisCache"}
    # A block of 1 000 keys may take ten seconds, and redis-py waits only for five.
    url = f"{URL}?socket_timeout=30"
    locations = {name: {"BACKEND": backend, "LOCATION": url} for name, backend in backends.items()}
    django.conf.settings.configure(SECRET_KEY="test", CACHES=locations)
    session = SessionStore()
    session["cart"] = ["tea"]
    session.save()
    old_key = session.session_key
    session.cycle_key()
    assert SessionStore(session.session_key)["cart"] == ["tea"] and not session.exists(old_key)
    for name in backends:
        django_cache(caches[name])


def django_cache(cache: BaseCache) -> None:
    cache.set_many({"a": 1, "b": [2]}, timeout=600)
    assert not cache.add("a", 5) and cache.incr("a") == 2 and cache.touch("b", None)
    assert cache.get_many(["a", "b", "c"]) == {"a": 2, "b": [2]}
    cache.delete_many(["a", "c"])
    assert not cache.has_key("a")
    for count in (101, 1000):
        pages = {f"page:{count}:{number}": number for number in range(count)}
        cache.set_many(pages, timeout=600)
        assert cache.get_many(pages) == pages
        if hasattr(cache, "delete_pattern"):
            assert cache.delete_pattern("page:*", itersize=1000) == count
        else:
            cache.delete_many(pages)
        assert cache.get_many(pages) == {}
    cache.clear()
    assert cache.get("b") is None


def flask_sessions(client: redis.Redis) -> None:
    app = flask.Flask(__name__)
    app.config.update(SESSION_TYPE="redis", SESSION_REDIS=client)
    flask_session.Session(app)

    @app.get("/")
    def visit() -> str:
        flask.session["visits"] = flask.session.get("visits", 0) + 1
        return str(flask.session["visits"])

    browser = app.test_client()
    assert [browser.get("/").text for _ in range(3)] == ["1", "2", "3"]
    assert [client.ttl(key) > 0 for key in client.scan_iter("session:*")] == [True]


def rate_limits(limiter: limits.strategies.RateLimiter) -> None:
    limit, user = limits.parse("5/hour"), type(limiter).__name__
    assert sum(ThreadPoolExecutor(4).map(lambda _: limiter.hit(limit, user), range(12))) == 5
    assert limiter.get_window_stats(limit, user).remaining == 0
    limiter.clear(limit, user)
    assert limiter.hit(limit, user)


for protocol in (2, 3):
    commands(redis.Redis.from_url(URL, protocol=protocol), f"plain{protocol}")
    cluster = redis.RedisCluster.from_url(CLUSTER_URL, protocol=protocol)
    commands(cluster, f"cluster{protocol}")
    lock(redis.Redis.from_url(URL, protocol=protocol))
django_sessions_and_cache()
flask_sessions(redis.Redis.from_url(URL))
for strategy in (limits.strategies.FixedWindowRateLimiter, limits.strategies.MovingWindowRateLimiter):
    rate_limits(strategy(limits.storage.storage_from_string(URL)))
if "NODE_PID" in os.environ:
    os.kill(int(os.environ["NODE_PID"]), signal.SIGKILL)
    wait_until(lambda: all(cluster.set(f"after:{number}", 1) for number in range(20)), redis.RedisError)
