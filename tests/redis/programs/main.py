"""Starts the servers for one NAME of `run`, and runs its program.

A program finds the servers in its environment: PORT, and CLUSTER_PORT for cluster clients. With NODE_PID it kills the
node behind CLUSTER_PORT, and its cluster client must go on.
"""

import contextlib
import os
import pathlib
import subprocess
import sys
from collections.abc import Callable, Iterator

import move
import redis
import servers

HERE = pathlib.Path(__file__).parent
INSTALLED = os.environ["INSTALLED"]
PROGRAMS = {
    "tools": [f"{HERE}/tools"],
    "python": [sys.executable, "-B", f"{HERE}/programs.py"],
    "node": ["env", f"NODE_PATH={INSTALLED}/node/node_modules", "node", f"{HERE}/programs.cjs"],
    "go": [f"{INSTALLED}/go"],
    "java": ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{INSTALLED}/java/*", f"{HERE}/Programs.java"],
}


@contextlib.contextmanager
def redis_cluster() -> Iterator[int]:
    """Runs a Redis Cluster of one node, and yields its port."""
    options = f"--cluster-enabled yes --cluster-announce-ip 127.0.0.1 --cluster-port {servers.free_ports(1)}"
    with servers.redis(*options.split()) as port:
        client = redis.Redis("127.0.0.1", port)
        client.execute_command("CLUSTER ADDSLOTSRANGE", 0, 16383)
        move.wait_until(lambda: client.cluster("INFO")["cluster_state"] == "ok")
        yield port


def run(name: str, **variables: int) -> None:
    environment = os.environ | {key: str(value) for key, value in variables.items()}
    subprocess.run(PROGRAMS[name], env=environment, check=True, timeout=600)


def secure(quoral: str) -> None:
    with servers.quoral(quoral, "--secure") as cluster:
        token = (cluster.folder / "secrets/token").read_text().strip()
        tls = {"ssl": True, "ssl_ca_certs": str(cluster.folder / "secrets/ca.pem")}
        address = ("127.0.0.1", cluster.ports[0])
        for protocol in (2, 3):
            assert redis.Redis(*address, protocol=protocol, password=token, **tls).set("key", protocol)
            client = redis.RedisCluster(*address, protocol=protocol, username="any", password=token, **tls)
            assert client.get("key") == b"%d" % protocol
            for password in (None, "wrong"):
                with contextlib.suppress(redis.AuthenticationError):
                    redis.Redis(*address, protocol=protocol, password=password, retry=None, **tls).get("key")
                    raise AssertionError(f"the password {password} was accepted")


def moving_in(quoral: str, check: Callable[[int, int], None]) -> None:
    with servers.redis() as source, servers.redis() as target:
        check(source, target)
    print("and against Quoral", flush=True)
    databases = 'QUORAL_REDIS_DATABASES=["redis", "second"]'
    with servers.redis() as source, servers.quoral(quoral, variables=[databases]) as cluster:
        check(source, cluster.ports[0])


def programs(quoral: str, name: str) -> None:
    with servers.redis() as port, redis_cluster() as cluster_port:
        run(name, PORT=port, CLUSTER_PORT=cluster_port)
    print("and against Quoral", flush=True)
    with servers.quoral(quoral) as cluster:
        pid = int((cluster.folder / "n2/pid").read_text())
        run(name, PORT=cluster.ports[0], CLUSTER_PORT=cluster.ports[1], NODE_PID=pid)


def main(quoral: str, name: str) -> None:
    if name in PROGRAMS:
        programs(quoral, name)
    elif name == "secure":
        secure(quoral)
    else:
        moving_in(quoral, {"copy": move.with_script, "shake": move.with_redis_shake}[name])


if __name__ == "__main__":
    main(*sys.argv[1:])
