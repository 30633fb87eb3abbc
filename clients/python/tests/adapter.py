"""The adapter of this client for clients/conformance."""

import contextlib
import json
import logging.handlers
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import grpc

import quoral
from quoral.v1 import kv_pb2, kv_pb2_grpc

ERRORS = {
    quoral.InvalidArgument: "invalid",
    quoral.Unavailable: "unavailable",
    quoral.Unknown: "unknown",
    quoral.Unauthenticated: "unauthenticated",
    quoral.PermissionDenied: "denied",
    quoral.NotFound: "not_found",
    quoral.FeedGap: "gap",
    quoral.LockLost: "lock_lost",
    quoral.ConditionFailed: "condition",
    quoral.QuoralError: "other",
}


def arguments(fields):
    for name, value in fields.items():
        if name.endswith("_ms"):
            yield name[:-3], value / 1000
        elif name in ("context", "cursor"):
            yield name, bytes.fromhex(value)
        else:
            yield name, int(value) if name == "if_stamp" else value


def values(siblings):
    return [one.value.decode() for one in siblings if one]


def rows(entries):
    return [{"key": row.key.decode(), "sort": row.sort.decode(), "values": values(row.siblings)} for row in entries]


def queried(found):
    return [{**rows([row])[0], "term": row.term} for row in found]


def answer(outcome):
    if isinstance(outcome, quoral.TransactionRefused):
        return {"error": "condition", "maybe": outcome.applied.name == "MAYBE", "failed": outcome.failed}
    if isinstance(outcome, quoral.QuoralError):
        kind = next(name for kind, name in ERRORS.items() if isinstance(outcome, kind))
        there = values([getattr(outcome, "current", None)])
        return {"error": kind, "message": str(outcome), "maybe": outcome.applied.name == "MAYBE", "values": there}
    if isinstance(outcome, quoral.Got):
        one = {"stamp": str(s.stamp), "expires_at_ms": s.expires_at_ms} if (s := (*outcome.siblings, 0)[0]) else {}
        return {"values": values(outcome.siblings), "context": outcome.context.hex(), **one}
    if isinstance(outcome, quoral.Written):
        return {"stamp": str(outcome.stamp), "number": getattr(outcome, "number", None)}
    return {"count": outcome} if isinstance(outcome, int) else outcome or {}


def item(op, **fields):
    has_condition = op != "check" and any(name.startswith("if_") for name in fields)
    return getattr(quoral, op.title() + "If" * has_condition)(**dict(arguments(fields)))


class Adapter:
    def __init__(self):
        self.connected, self.locked, self.watching = (contextlib.ExitStack() for _ in range(3))
        self.log = logging.handlers.BufferingHandler(sys.maxsize)
        logging.getLogger("quoral").addHandler(self.log)
        logging.getLogger("quoral").setLevel(logging.DEBUG)

    def __call__(self, op, **fields):
        try:
            return answer((getattr(self, op, None) or getattr(self.client, op))(**dict(arguments(fields))))
        except quoral.QuoralError as error:
            return answer(error)

    def close(self):
        for stack in self.watching, self.locked, self.connected:
            with contextlib.suppress(quoral.LockLost):
                stack.close()

    def connect(self, discovery=False, **fields):
        self.close()
        self.log.flush()
        self.client = self.connected.enter_context(quoral.Client(routing=discovery, **fields))
        channel = grpc.insecure_channel(fields["endpoints"][0], [("grpc.enable_http_proxy", 0)])
        self.bare = kv_pb2_grpc.KvStub(self.connected.enter_context(channel))

    def bare_get(self, keyspace, key):
        self.bare.Get(kv_pb2.GetRequest(keyspace=keyspace, key=key.encode()), timeout=10)

    def bare_put(self, keyspace, key, value):
        put = kv_pb2.PutRequest(keyspace=keyspace, key=key.encode(), value=value.encode(), request_id=os.urandom(16))
        self.bare.Put(put, timeout=10)

    def events(self, keyspace):
        return {"events": [record.getMessage() for record in list(self.log.buffer)]}

    def ensure_keyspace(self, keyspace, **fields):
        with contextlib.suppress(quoral.AlreadyExists):
            self.client.create_keyspace(keyspace, **fields)

    def update(self, append, **fields):
        return self.client.update(merge=lambda found: b",".join([*sorted(found), append.encode()]), **fields)

    def get_and_touch(self, **fields):
        return {"values": values([self.client.get_and_touch(**fields)])}

    def batch(self, keyspace, items):
        return {"outcomes": list(map(answer, self.client.batch([item(**one) for one in items], keyspace=keyspace)))}

    def transact(self, keyspace, items):
        results = self.client.transact([item(**one) for one in items], keyspace=keyspace)
        return {"results": [{"stamp": str(result.stamp), "number": result.number} for result in results]}

    def transact_get(self, keyspace, items):
        found = self.client.transact_get([item("get", **one) for one in items], keyspace=keyspace)
        return {"rows": [{"values": values([one]), "stamp": one and str(one.stamp)} for one in found]}

    def scan(self, **fields):
        return {"rows": rows(self.client.scan(**fields))}

    def create_index(self, index, **fields):
        self.client.create_index(index, **fields)

    def drop_index(self, index, **fields):
        self.client.drop_index(index, **fields)

    def indexes(self, **fields):
        def listed(builds, **index):
            return {**index, "built": [build.partitions_built == build.partitions for build in builds]}

        return {"indexes": [listed(**vars(index)) for index in self.client.indexes(**fields)]}

    def begin_query(self, number=False, **fields):
        terms = {name: json.loads(fields[name]) for name in ("eq", "start", "end") if number and name in fields}
        return self.client.query(**{**fields, **terms})

    def query(self, **fields):
        return {"rows": queried(self.begin_query(**fields))}

    def query_pages(self, **fields):
        pages = list(self.begin_query(**fields).pages())
        found = queried(row for page in pages for row in page.rows)
        return {"rows": found, "pages": len(pages), "cursor": pages[-1].cursor.hex()}

    def count_query(self, **fields):
        return self.begin_query(**fields).count()

    def lock(self, **fields):
        self.held = self.locked.enter_context(self.client.lock(**fields))
        return {"token": str(self.held.token)}

    def wait_lost(self, keyspace):
        assert self.held.wait_lost()

    def unlock(self, keyspace):
        self.locked.close()

    def watch(self, from_start=False, **fields):
        self.watching.close()
        self.pages = self.watching.enter_context(self.client.watch(begin="start" if from_start else "now", **fields))

    def page(self, keyspace):
        page = next(self.pages)
        return {"changes": rows(page.changes), "cursor": page.cursor.hex()}

    def repeat(self, request, times, callers, keyspace=None):
        def caller(number):
            own = dict(arguments({**request, "key": request["key"].replace("#", str(number))}))
            op = own.pop("op")
            call = getattr(self, op, None) or getattr(self.client, op)
            # The results are not turned into answers, because `--bench` would count that against the library.
            for _ in range(number, times, callers):
                call(**own)

        with ThreadPoolExecutor(callers) as pool:
            list(pool.map(caller, range(callers)))


adapter = Adapter()
for line in sys.stdin:
    print(json.dumps(adapter(**json.loads(line))), flush=True)
adapter.close()
while threads := set(threading.enumerate()) - {threading.main_thread()}:
    # A thread that another one is just starting is listed already, but can't be joined before it is alive.
    for thread in filter(threading.Thread.is_alive, threads):
        thread.join(5)
        assert not thread.is_alive(), f"the thread {thread.name} is left"
