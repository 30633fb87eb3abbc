"""The steps of a scenario in scenarios.yaml."""

from __future__ import annotations

import itertools
import json
import math
import os
import signal
import time
from collections.abc import Callable
from typing import Any

from adapter import Adapter, Json
from nodes import CLUSTERS, PATIENCE, Cluster, Loss, Proxies

#: Milliseconds for a request. A busy machine must not fail a scenario.
TIMEOUT_MS = 10_000
#: A busy machine stretches the timeout of a client to at most this.
STRETCHED_MS_MAX = 30_000


def stretch() -> float:
    """The factor for the few times that scenarios judge. It is 1 unless more than two threads want each core."""
    return max(1.0, os.getloadavg()[0] / (2 * (os.cpu_count() or 1)))


def matches(wanted: Any, found: Any, name: str = "") -> bool:
    """An object may have more fields than are wanted. Siblings have no order, and a message must contain the text."""
    if isinstance(wanted, dict) and "above" in wanted:
        return found is not None and int(found) > int(wanted["above"])
    if isinstance(wanted, dict) and "below" in wanted:
        return found is not None and int(found) < int(wanted["below"])
    if isinstance(wanted, dict):
        if not isinstance(found, dict) or ("error" in found) != ("error" in wanted):
            return False
        return all(matches(value, found.get(field), field) for field, value in wanted.items())
    if isinstance(wanted, list):
        if not isinstance(found, list) or len(found) != len(wanted):
            return False
        return all(map(matches, wanted, sorted(found) if name == "values" else found))
    return bool(wanted in found if name == "message" else wanted in (found, "*"))


class Scene:
    """One scenario in a keyspace of its own. The methods without `_` are the steps that the adapter does not get."""

    def __init__(self, adapter: Adapter, cluster: Cluster, proxies: Proxies | None, keyspace: str) -> None:
        self._adapter = adapter
        self._cluster = cluster
        self._proxies = proxies
        self._keyspace = keyspace
        #: It stays the same during the scenario, because timeouts must keep their ratio to the delays of the proxies.
        self._stretch = stretch()
        self._saved: Json = {"env": cluster.env}
        self._traced_keys = (f"traced-{number:04}" for number in itertools.count(1))

    def __call__(self, step: Json) -> None:
        step = self._resolve(step)
        wanted, name, within = step.pop("is", {}), step.pop("as", ""), step.pop("within", math.inf)
        began = time.monotonic()
        [(op, fields)] = step.items()
        if op == "repeat":
            fields["request"]["keyspace"] = self._keyspace
        if hasattr(self, op):
            answer = getattr(self, op)(**fields) or {}
        else:
            answer = self._adapter(op, **{"keyspace": self._keyspace, **fields})
        assert matches(wanted, answer), f"{op} {str(fields)[:100]}: {str(answer)[:600]} is not {str(wanted)[:300]}"
        took = time.monotonic() - began
        assert took < within * stretch(), f"{op} has taken {took:.1f} s, not under {within} s"
        self._saved[name] = answer

    def _resolve(self, value: Any) -> Any:
        if isinstance(value, dict):
            return {field: self._resolve(inner) for field, inner in value.items()}
        if isinstance(value, list):
            return [self._resolve(inner) for inner in value]
        if isinstance(value, str) and value.startswith("$"):
            found: Any = self._saved
            for field in value[1:].split("."):
                found = found[int(field) if field.isdecimal() else field]
            return found
        return value

    def _stretch_of(self, timeout_ms: int) -> float:
        return min(self._stretch, max(1.0, STRETCHED_MS_MAX / timeout_ms))

    def connect(self, nodes: int = 3, timeout_ms: int = TIMEOUT_MS, **fields: Any) -> Json:
        """The client gets the addresses of the first `nodes` nodes. On a busy machine its timeout gets longer."""
        stretched_ms = round(timeout_ms * self._stretch_of(timeout_ms))
        usual: Json = {"endpoints": (self._proxies or self._cluster).endpoints[:nodes], "timeout_ms": stretched_ms}
        if not self._proxies:
            usual.update(ca_file=self._cluster.env["QUORAL_CA_FILE"], token=self._cluster.env["QUORAL_TOKEN"])
        given = {field: value for field, value in {**usual, **fields}.items() if value is not None}
        return self._adapter("connect", **given)

    def cli(self, line: str) -> Json:
        ended = self._cluster.cli(f"--keyspace {self._keyspace} {line.replace('KEYSPACE', self._keyspace)}")
        return {"exit": ended.returncode, "output": ended.stdout.strip()}

    def fill(self, key: str, first: int, count: int, repeat: int, as_json: bool = False) -> Json:
        """Row 7 has the sort key `00007`, and `repeat` times `<00007>` as its value. In JSON, `n` is 7 beside that."""

        def value(n: int) -> str:
            text = f"<{n:05}>" * repeat
            return json.dumps({"n": n, "text": text}) if as_json else text

        rows = [{"key": key, "sort": f"{n:05}", "value": value(n)} for n in range(first, first + count)]
        lines = "\n".join(map(json.dumps, rows))
        loaded = self._cluster.cli(f"load - --keyspace {self._keyspace}", lines)
        assert loaded.returncode == 0, loaded.stderr
        return {"rows": [{"key": key, "sort": row["sort"], "values": [row["value"]]} for row in rows]}

    def fill_long_terms(self, count: int) -> Json:
        """Writes so many keys whose terms differ only after the part that an index keeps. Returns the last term."""
        terms = [f"{'x' * 256}{n:05}" for n in range(count)]
        rows = [{"key": term[-5:], "value": json.dumps({"n": term})} for term in terms]
        self._cluster.http(0, f"/v1/{self._keyspace}?w=all&timeout=30s", json.dumps(rows))
        return {"term": terms[-1]}

    def changes(self, until: dict[str, list[str]]) -> Json:
        """Reads pages until their latest changes are exactly these."""
        latest: dict[str, list[str]] = {}
        deadline = time.monotonic() + PATIENCE
        while "error" not in (page := self._adapter("page", keyspace=self._keyspace)):
            latest.update((change["key"], sorted(change["values"])) for change in page["changes"])
            if latest == until:
                break
            assert time.monotonic() < deadline, f"the watch has brought {latest}"
        return page

    def built(self) -> Json:
        """Lists the indexes until all nodes have built them."""
        deadline = time.monotonic() + PATIENCE
        while "error" not in (listed := self._adapter("indexes", keyspace=self._keyspace, builds=True)):
            if all(index["built"] == [True] * len(self._cluster.nodes) for index in listed["indexes"]):
                break
            assert time.monotonic() < deadline, f"the indexes are {listed}"
        return listed

    def lose(self, **fields: Any) -> None:
        assert self._proxies and (not self._proxies.loss or self._proxies.loss.has_happened)
        self._proxies.loss = Loss(**fields)

    def before(self, text: str, line: str) -> None:
        """Runs a command when the client has sent a request with this text, and before a node gets it."""
        assert self._proxies
        self._proxies.before[text.encode()] = lambda: self.cli(line)

    def hold(self, text: str, seconds: float) -> None:
        """When the client has sent a request with this text, no request is passed on for so long."""
        assert self._proxies
        self._proxies.before[text.encode()] = lambda: time.sleep(seconds * self._stretch)

    def slow(self, bytes_per_second: int, timeout_ms: int, nodes: int = 3) -> Json:
        """Connects through slow links. On a busy machine the messages and the timeout both get longer."""
        assert self._proxies
        self._proxies.bytes_per_second = round(bytes_per_second / self._stretch_of(timeout_ms))
        return self.connect(nodes, timeout_ms)

    def text(self, size: int) -> Json:
        return {"value": "x" * size, "values": ["x" * size]}

    def puts(self, count: int) -> Json:
        return {"items": [{"op": "put", "key": f"key:{n}", "value": "v"} for n in range(count)]}

    def sent(self, key: str, at_most: int) -> None:
        """Judges how often a request with this traced key was sent, and forgets that. On an overloaded machine the
        nodes are really silent at times, so a client may hedge there."""
        assert self._proxies
        times = len(self._proxies.arrivals.pop(key, []))
        assert times, f"the proxies have seen no request with the key {key}"
        if times > at_most:
            assert stretch() > 1, f"it was sent {times} times, not at most {at_most}"
            print("SKIPPED: a count of hedges that was too high, because the machine is overloaded", flush=True)

    def first_asked(self, node: int, gets: int, pause: float = 0) -> Json:
        """Gets keys one by one, and counts those for which the client has turned to this node before any other."""
        times = 0
        for _ in range(gets):
            times += self._get_traced() == node
            time.sleep(pause)
        return {"times": times}

    def used(self, node: int) -> None:
        """Gets keys until the client turns to this node first."""
        _await(lambda: self._get_traced() == node, f"node {node} gets no requests")

    def discovered(self) -> None:
        """Gets keys until the nodes other than the first have coordinated some."""
        before = {node: self._cluster.gets(node) for node in (1, 2)}

        def all_are_used() -> bool:
            # A client chooses the node by the key. With some ports, the same 16 keys would never reach one node.
            key = f"key:{time.monotonic_ns()}:#"
            self({"repeat": {"times": 16, "callers": 16, "request": {"op": "get", "key": key}}})
            return all(self._cluster.gets(node) > gets for node, gets in before.items())

        _await(all_are_used, "the client does not use the other nodes")

    def reported(self, node: int, more_than: int = 0) -> Json:
        """Waits until the client has reported more than so many events with the address of this node."""
        address = (self._proxies or self._cluster).endpoints[node]

        def count() -> int:
            return sum(address in event for event in self._adapter("events", keyspace=self._keyspace)["events"])

        _await(lambda: count() > more_than, f"no new event names {address}")
        return {"times": count()}

    def unreported(self, text: str) -> None:
        events = self._adapter("events", keyspace=self._keyspace)["events"]
        assert events and not any(text in event for event in events), f"the events are {events}"

    def _get_traced(self) -> int:
        """Gets a new key, and returns the node that was asked first."""
        assert self._proxies
        key = next(self._traced_keys)
        self({"get": {"key": key}})
        return self._proxies.arrivals[key][0]

    def freeze(self, node: int) -> None:
        self._cluster.nodes[node].send_signal(signal.SIGSTOP)

    def heal(self) -> None:
        if self._proxies:
            self._proxies.heal()
        self._cluster.heal()

    def kill(self, nodes: list[int]) -> None:
        for node in nodes:
            self._cluster.kill(node)

    def replace(self, nodes: list[int]) -> None:
        """A node of another cluster gets the addresses of these."""
        assert self._proxies
        for node in nodes:
            self._proxies.redirect(node, CLUSTERS.get("other").ports[0])


def _await(has_happened: Callable[[], bool], otherwise: str) -> None:
    deadline = time.monotonic() + PATIENCE / 2
    while not has_happened():
        assert time.monotonic() < deadline, otherwise
        time.sleep(0.02)
