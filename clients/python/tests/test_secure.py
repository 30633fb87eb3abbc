"""Tests TLS and logins of both clients, with a real `quoral dev --secure`."""

from __future__ import annotations

import asyncio
import os
import pathlib
import socket
import subprocess
import tempfile
import traceback
import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import grpc

import quoral
from cluster import Cluster, await_true, error_of
from quoral import Applied, Get, Got, Put, Written
from quoral._blocking import _TlsLine

#: The time of a request in seconds. It is so long that a client which retries until the end fails the tests.
TIMEOUT = 3_600.0

cluster: Cluster
ca_file: pathlib.Path
#: The token of a user who may read and write the keys that begin with `shop:`.
token: str
#: All tests use one loop, because gRPC complains when a cancelled call ends after its loop was closed.
loop: asyncio.AbstractEventLoop


def setUpModule() -> None:
    global cluster, ca_file, token, loop
    loop = asyncio.new_event_loop()
    unittest.addModuleCleanup(loop.close)
    cluster = Cluster(secure=True)
    unittest.addModuleCleanup(cluster.stop)
    ca_file = cluster.secrets / "ca.pem"
    token = administer("user", "add", "shop", "--read", "default:shop:", "--write", "default:shop:")


def run(*arguments: object) -> str:
    command = [cluster.binary, *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=60)
    assert done.returncode == 0, done.stderr
    return done.stdout


def administer(*arguments: str) -> str:
    return run("--endpoints", cluster.endpoints[0], "--key-file", cluster.secrets / "cluster.key", *arguments)


def errors_of_put(endpoints: str | list[str], **arguments: Any) -> list[quoral.QuoralError | None]:
    """Writes a key with a new client of each kind. Returns the error of each."""

    async def put() -> Written:
        async with quoral.aio.Client(endpoints, TIMEOUT, **arguments) as client:
            return await asyncio.wait_for(client.put("shop:k", "v"), 60)

    errors = [error_of(lambda: loop.run_until_complete(put()))]
    with quoral.Client(endpoints, TIMEOUT, **arguments) as client:
        return [*errors, error_of(lambda: client.put("shop:k", "v"))]


class SecureTest(unittest.TestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = pathlib.Path(folder.name)

    def save(self, name: str, text: str, encoding: str = "utf-8", mode: int = 0o600) -> pathlib.Path:
        path = self.folder / name
        path.write_bytes(text.encode(encoding))
        path.chmod(mode)
        return path

    def test_a_watch_logs_in_and_needs_the_rights_of_a_scan(self) -> None:
        with quoral.Client(cluster.endpoints, TIMEOUT, key_file=cluster.secrets / "cluster.key") as admin:
            await_true(lambda: error_of(lambda: admin.create_keyspace("watched", feed=True)) is None)
        reader = administer("user", "add", "watcher", "--read", "watched:shop:", "--write", "watched:shop:")

        async def first_page() -> quoral.WatchPage:
            async with quoral.aio.Client(cluster.endpoints, TIMEOUT, ca_file=ca_file, token=reader) as client:
                async with client.watch("shop:k", keyspace="watched") as pages:
                    return await pages.__anext__()

        cursor = loop.run_until_complete(first_page()).cursor
        with quoral.Client(cluster.endpoints, TIMEOUT, ca_file=ca_file, token=reader) as client:
            client.put("shop:k", "v", keyspace="watched")
            with client.watch("shop:k", keyspace="watched", cursor=cursor) as pages:
                self.assertEqual(next(change.value for page in pages for change in page.changes), b"v")
            with self.assertRaises(quoral.PermissionDenied), client.watch("other", keyspace="watched"):
                pass

    def other_key(self) -> pathlib.Path:
        """Makes the key of another cluster."""
        run("key", "init", self.folder / "other")
        return self.folder / "other/cluster.key"

    def assert_refused(self, kind: type, words: str, endpoints: str | list[str], **arguments: Any) -> None:
        for error in errors_of_put(endpoints, **arguments):
            assert error is not None, "the put has succeeded"
            self.assertEqual((type(error), error.applied), (kind, Applied.NO), error)
            self.assertIn(words, str(error))

    def test_logins_work_with_files_as_people_save_them(self) -> None:
        def on_windows(path: pathlib.Path) -> str:
            return "\ufeff" + path.read_text().replace("\n", " \r\n  ")

        saved_ca = self.save("ca.pem", on_windows(ca_file))
        key_file = self.save("cluster.key", on_windows(cluster.secrets / "cluster.key"), mode=0o440)
        logins: list[dict[str, Any]] = [
            {"ca_file": str(ca_file), "token": token},
            {"ca_file": saved_ca, "token_file": self.save("token", f"\ufeff {token}\r\n")},
            {"ca_file": ca_file, "tls": True, "token_file": self.save("wide", token, "utf-16")},
            {"ca_file": ca_file, "cert_file": key_file, "cert_key_file": key_file},
            {"key_file": key_file},
        ]
        for login in logins:
            self.assertEqual(errors_of_put(cluster.endpoints, **login), [None, None], list(login))

    def test_variables_count_only_on_request_and_arguments_win(self) -> None:
        variables = {"QUORAL_CA_FILE": str(ca_file), "QUORAL_TOKEN_FILE": str(cluster.secrets / "token")}
        with mock.patch.dict(os.environ, variables):
            self.assert_refused(quoral.Unauthenticated, "ca_file and token", cluster.endpoints)
            with quoral.Client(cluster.endpoints, TIMEOUT, credentials_from_env=True) as client:
                self.assertFalse(client.get("other").found)
            with quoral.Client(cluster.endpoints, TIMEOUT, token=token, credentials_from_env=True) as client:
                self.assertRaises(quoral.PermissionDenied, client.get, "other")

    def test_a_missing_right_fails_a_request_an_item_and_a_scan(self) -> None:
        with quoral.Client(cluster.endpoints, TIMEOUT, ca_file=ca_file, token=token) as client:
            with self.assertRaisesRegex(quoral.PermissionDenied, "shop") as raised:
                client.put("other", "v")
            self.assertIs(raised.exception.applied, Applied.NO)
            outcomes = client.batch([Put("shop:1", "v"), Put("other", "v"), Get("shop:1")])
            self.assertEqual([type(outcome) for outcome in outcomes], [Written, quoral.PermissionDenied, Got])
            self.assertEqual([entry.key for entry in client.scan("shop:1")], [b"shop:1"])
            self.assertRaises(quoral.PermissionDenied, list, client.scan())

    def test_a_user_without_the_right_monitor_learns_the_other_nodes(self) -> None:
        with quoral.Client(cluster.endpoints[0], TIMEOUT, ca_file=ca_file, token=token) as client:
            await_true(lambda: client.put("shop:k", "v") and client._core._endpoints.count == 3)
            self.assertCountEqual(client._core.names, cluster.endpoints)

    def test_threads_share_one_connection(self) -> None:
        threads = 32
        with quoral.Client(cluster.endpoints[0], TIMEOUT, routing=False, ca_file=ca_file, token=token) as client:
            with mock.patch("grpc.secure_channel", wraps=grpc.secure_channel) as connect:
                with ThreadPoolExecutor(threads) as pool:
                    list(pool.map(lambda number: client.put(f"shop:{number}", "v"), range(threads)))
        self.assertEqual(connect.call_count, 1)

    def test_a_request_does_not_wait_for_a_frozen_node(self) -> None:
        with quoral.Client(cluster.endpoints, TIMEOUT, routing=False, ca_file=ca_file, token=token) as client:
            for _ in cluster.endpoints:
                client.put("shop:k", "v")
            cluster.freeze(0)
            self.addCleanup(cluster.await_alive)
            self.addCleanup(cluster.thaw, 0)
            with mock.patch.object(_TlsLine, "close", autospec=True, side_effect=_TlsLine.close) as cancel:
                self.assertEqual({client.get("shop:k").value for _ in cluster.endpoints}, {b"v"})
                await_true(lambda: cancel.called)

    def test_each_mistake_says_what_to_do(self) -> None:
        other_ca = self.other_key().with_name("ca.pem")
        nodes = cluster.endpoints
        unknown = f"qrl_{'0' * 8}_{'0' * 64}"
        self.assert_refused(quoral.Unauthenticated, "give token", nodes, ca_file=ca_file)
        self.assert_refused(quoral.Unauthenticated, "token", nodes, ca_file=ca_file, token=unknown)
        self.assert_refused(quoral.Unavailable, "as ca_file", nodes, ca_file=other_ca, token=token)
        self.assert_refused(quoral.Unavailable, "as ca_file", nodes, tls=True, token=token)
        # This is 127.0.0.1 as an address of IPv6, which the certificate does not name.
        if socket.has_dualstack_ipv6():
            other_name = f"[::ffff:127.0.0.1]:{cluster.base}"
            self.assert_refused(quoral.Unavailable, "security.names", other_name, ca_file=ca_file, token=token)

    def test_an_open_node_is_left_out(self) -> None:
        other = Cluster(nodes=1)
        self.addCleanup(other.stop)
        self.assert_refused(quoral.Unavailable, "does not speak TLS", other.endpoints, ca_file=ca_file, token=token)
        with quoral.Client([*other.endpoints, cluster.endpoints[0]], ca_file=ca_file, token=token) as client:
            self.assertEqual([error_of(lambda: client.put("shop:k", "v")) for _ in range(2)], [None, None])

    def test_arguments_that_can_not_work_are_refused_without_showing_a_secret(self) -> None:
        key = (cluster.secrets / "cluster.key").read_text()
        mistakes: list[tuple[str, dict[str, Any]]] = [
            ("only sent with TLS", {"token": token}),
            ("no complete token", {"ca_file": ca_file, "token": token[:-5]}),
            ("no complete token", {"ca_file": ca_file, "token_file": self.save("key", key)}),
            ("name of a file", {"ca_file": ca_file, "token_file": token}),
            ("name of a file", {"key_file": key}),
            ("No such file", {"ca_file": self.folder / "missing"}),
            ("PEM", {"ca_file": self.save("token", token)}),
            ("chmod 600", {"key_file": self.save("exposed", key, mode=0o644)}),
            ("not ca.pem", {"key_file": ca_file}),
            ("not the key of", {"ca_file": ca_file, "cert_file": ca_file, "cert_key_file": self.other_key()}),
            ("must be both", {"ca_file": ca_file, "cert_file": ca_file}),
        ]
        for words, arguments in mistakes:
            with self.assertRaisesRegex(quoral.InvalidArgument, words) as raised:
                quoral.Client(**arguments)
            shown = "".join(traceback.format_exception(type(raised.exception), raised.exception, None))
            for secret in (token[20:60], key.splitlines()[-3]):
                self.assertNotIn(secret, shown)

    def test_clients_take_up_files_that_have_changed(self) -> None:
        files: dict[str, Any] = {
            "ca_file": self.other_key().with_name("ca.pem"),
            "token_file": self.save("token", f"qrl_{'0' * 8}_{'0' * 64}"),
        }
        awaited = quoral.aio.Client(cluster.endpoints[0], TIMEOUT, **files)
        self.addCleanup(lambda: loop.run_until_complete(awaited.close()))
        blocking = quoral.Client(cluster.endpoints[0], TIMEOUT, **files)
        self.addCleanup(blocking.close)

        def outcomes() -> set[type]:
            puts = [lambda: blocking.put("shop:k", "v"), lambda: loop.run_until_complete(awaited.put("shop:k", "v"))]
            return {type(error_of(put)) for put in puts}

        with mock.patch("quoral._credentials.READ_EVERY", 0.0):
            self.assertEqual(outcomes(), {quoral.Unavailable})
            self.save("other/ca.pem", files["ca_file"].read_text() + ca_file.read_text())
            self.assertEqual(outcomes(), {quoral.Unauthenticated})
            self.save("token", token)
            self.assertEqual(outcomes(), {type(None)})
            # Files that are half written leave the old ones in use.
            self.save("token", token[:30])
            self.save("other/ca.pem", ca_file.read_text()[:200])
            self.assertEqual(outcomes(), {type(None)})


if __name__ == "__main__":
    unittest.main()
