"""`bench/peers cassandra`: three nodes of Cassandra and three of Quoral, in turns."""

from __future__ import annotations

import contextlib
import ctypes.util
import json
import os
import platform
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
import zipfile
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from .cluster import Cluster, Figures, output
from .run import FIELDS, Run, compare, in_turns
from .usage import Usage

VERSION = "5.0.9"
HEAP_GIB = 4
WINDOW_SECONDS = 15
# The JVMs are warm when neither the gain of the rate nor the compilers' share of the processor time is above this.
FLAT = 0.03
NOT_WARM = "NOT WARM"

# These are the options of Cassandra's jvm-server.options, jvm17-server.options and cassandra-env.sh, which are not on
# Maven Central. Left out are JMX, the log of the collector, and what happens when the heap is full.
JVM_OPTIONS = f"""
    -ea -da:net.openhft... -Xss256k -Xms{HEAP_GIB}G -Xmx{HEAP_GIB}G -XX:MaxDirectMemorySize={HEAP_GIB * 512}M
    -XX:+AlwaysPreTouch -XX:+UseNUMA -XX:+PerfDisableSharedMem -XX:CompileCommandFile=META-INF/hotspot_compiler
    -XX:+UseG1GC -XX:+ParallelRefProcEnabled -XX:MaxTenuringThreshold=1 -XX:G1HeapRegionSize=16m
    -XX:G1RSetUpdatingPauseTimePercent=5 -XX:MaxGCPauseMillis=300 -XX:InitiatingHeapOccupancyPercent=70
    -XX:ParallelGCThreads={os.cpu_count()} -XX:ConcGCThreads={os.cpu_count()}
    -Djava.net.preferIPv4Stack=true -Djdk.attach.allowAttachSelf=true -Dio.netty.tryReflectionSetAccessible=true
    -Dio.netty.allocator.useCacheForAllThreads=true -Dio.netty.allocator.maxOrder=11
""".split()
OPENED_PACKAGES = """
    java.base/java.io java.base/java.lang java.base/java.lang.module java.base/java.lang.ref java.base/java.lang.reflect
    java.base/java.nio java.base/java.util java.base/jdk.internal.loader java.base/jdk.internal.math
    java.base/jdk.internal.misc java.base/jdk.internal.module java.base/jdk.internal.ref java.base/jdk.internal.reflect
    java.base/sun.nio.ch java.rmi/sun.rmi.registry java.rmi/sun.rmi.server java.sql/java.sql
    jdk.management/com.sun.management.internal
""".split()
SETTINGS = {
    # These are from Cassandra's cassandra.yaml. Without that file they have other values.
    "partitioner": "Murmur3Partitioner",
    "num_tokens": 16,
    "crypto_provider": {"class_name": "org.apache.cassandra.security.DefaultCryptoProvider"},
    # These are the faster settings of cassandra_latest.yaml.
    "storage_compatibility_mode": "NONE",
    "memtable": {"configurations": {"default": {"class_name": "TrieMemtable"}}},
    "memtable_allocation_type": "offheap_objects",
    "commitlog_disk_access_mode": "auto",
    "sstable": {"selected_format": "bti"},
    "column_index_size": "4KiB",
    "key_cache_size": "0MiB",
    "trickle_fsync": True,
    "default_compaction": {"class_name": "UnifiedCompactionStrategy", "parameters": {"scaling_parameters": "T4"}},
    # A conditional write needs fewer round trips with these.
    "paxos_variant": "v2",
    "paxos_state_purging": "repaired",
    # All data fits into memory.
    "disk_access_mode": "mmap",
    # With these a coordinator always reads its own replica, which SimpleSnitch does not prefer.
    "endpoint_snitch": "RackInferringSnitch",
    "dynamic_snitch": False,
    # A cold JVM on a few cores can miss the usual deadline of two seconds.
    "write_request_timeout": "10s",
}
# Without a configuration, the log has a level of DEBUG.
LOGBACK = """<configuration><appender name="out" class="ch.qos.logback.core.ConsoleAppender">
<encoder><pattern>%level %date %msg%n</pattern></encoder></appender>
<root level="INFO"><appender-ref ref="out"/></root></configuration>"""
# Cassandra's packages include the second library, which computes the digests of reads.
POM = f"""<project><modelVersion>4.0.0</modelVersion><groupId>quoral</groupId><artifactId>peers</artifactId>
<version>0</version><dependencies>
<dependency><groupId>org.apache.cassandra</groupId><artifactId>cassandra-all</artifactId>
<version>{VERSION}</version></dependency>
<dependency><groupId>software.amazon.cryptools</groupId><artifactId>AmazonCorrettoCryptoProvider</artifactId>
<version>2.2.0</version><classifier>linux-{platform.machine().replace("aarch64", "aarch_64")}</classifier></dependency>
</dependencies></project>"""


class Row(NamedTuple):
    operation: str
    pattern: str = "random"
    quoral_client: str = "quoral-default"


ROWS = {
    "put": Row("put"),
    "get": Row("get"),
    "YCSB A": Row("ycsb-a"),
    "YCSB B": Row("ycsb-b"),
    "YCSB E": Row("ycsb-e"),
    "put if absent": Row("put-if", "new", "quoral-cas"),
}


class Comparison(NamedTuple):
    # The turns of each row, for the sides "Quoral" and "Cassandra".
    rows: dict[str, dict[str, list[Figures]]]
    is_warm: bool


def install(folder: Path) -> Path:
    """Returns the folder of Cassandra's jars."""
    if not shutil.which("java") or 'version "17.' not in subprocess.getoutput("java -version"):
        sys.exit("peers: Cassandra needs Java 17 as `java` on the PATH")
    jars = folder / f"cassandra-{VERSION}"
    if not jars.exists():
        print(f"fetching Cassandra {VERSION} into {jars}", flush=True)
        with tempfile.TemporaryDirectory(dir=folder) as project:
            Path(project, "pom.xml").write_text(POM)
            maven = "mvn --batch-mode --quiet -Dmaven.repo.local=repository dependency:copy-dependencies".split()
            if not shutil.which("mvn") or subprocess.run(maven, cwd=project).returncode != 0:
                sys.exit("peers: can't fetch Cassandra: this needs `mvn` on the PATH, and Maven Central")
            Path(project, "target", "dependency").rename(jars)
    return jars


@dataclass(eq=False)
class Cassandra(Cluster):
    """All nodes of Cassandra have the same ports, so each has an address of its own."""

    jars: Path = Path()
    commit_log: str = "batch"

    def address(self, node: int, offset: int) -> str:
        return f"127.0.0.{node}:{self.port + offset}"

    def start(self, node: int) -> None:
        host, folder = f"127.0.0.{node}", self.data(node)
        seeds = [{"seeds": self.address(1, 1)}]
        settings = SETTINGS | {
            "commitlog_sync": self.commit_log,
            "commitlog_sync_period": "10s" if self.commit_log == "periodic" else "0s",
            "listen_address": host,
            "rpc_address": host,
            "native_transport_port": self.port,
            "storage_port": self.port + 1,
            "seed_provider": [{"class_name": "org.apache.cassandra.locator.SimpleSeedProvider", "parameters": seeds}],
            "auto_bootstrap": False,
        }
        with zipfile.ZipFile(self.jars / f"cassandra-all-{VERSION}.jar") as jar:
            jar.extract("META-INF/hotspot_compiler", folder)
        # Cassandra finds these two files on its class path. JSON is valid YAML.
        (folder / "cassandra.yaml").write_text(json.dumps(settings))
        (folder / "logback.xml").write_text(LOGBACK)
        command = ["java", *JVM_OPTIONS, *(f"--add-opens={package}=ALL-UNNAMED" for package in OPENED_PACKAGES)]
        command += [f"-javaagent:{next(self.jars.glob('jamm-*.jar'))}", "-cp", f".:{self.jars}/*"]
        command += ["-Dcassandra-foreground=yes", "-Dcassandra.storagedir=."]
        command += ["org.apache.cassandra.service.CassandraDaemon"]
        # Cassandra's start script also takes jemalloc if the machine has it.
        variables = {"MALLOC_ARENA_MAX": "4", "LD_PRELOAD": ctypes.util.find_library("jemalloc") or "", **os.environ}
        with open(self.folder / f"n{node}.log", "ab") as log:
            self.nodes[node] = subprocess.Popen(command, stdout=log, stderr=log, cwd=folder, env=variables)

    def wait_until_ready(self, node: int) -> None:
        deadline = time.monotonic() + 300
        while True:
            log = (self.folder / f"n{node}.log").read_text(errors="replace")
            if "Startup complete" in log and log.count("is now UP") >= self.founders - 1:
                return
            if time.monotonic() > deadline or self.nodes[node].poll() is not None:
                sys.exit(f"peers: node {node} of Cassandra has not started; the end of its log:\n{log[-2000:]}")
            time.sleep(0.5)

    def favour_compilers(self, steps: int) -> None:
        """On a few cores the JVMs' compilers starve among the threads of the requests. Only root can favour them."""
        for thread, name in self.usage().threads:
            if "Compiler" in name:
                with contextlib.suppress(PermissionError, ProcessLookupError):
                    os.setpriority(os.PRIO_PROCESS, int(thread), os.nice(0) - steps)


@contextlib.contextmanager
def running_cassandra(run: Run, commit_log: str) -> Iterator[Cassandra]:
    jars = install(run.folder)
    with contextlib.ExitStack() as undo:
        folder = Path(undo.enter_context(tempfile.TemporaryDirectory(dir=run.folder)))
        cassandra = Cassandra(folder, "", run.load_program, run.port + 40, run.keys, jars=jars, commit_log=commit_log)
        undo.callback(cassandra.stop_all, signal.SIGKILL)
        cassandra.start_all()
        yield cassandra


def fill(cluster: Cluster, system: str, rows: Sequence[Row]) -> None:
    print(f"{system}: writing the keys", flush=True)
    output(cluster.load("fill", system))
    if any(row.operation.startswith("ycsb") for row in rows):
        output(cluster.load("fill", system, "--ycsb"))


def gain(rates: Sequence[float]) -> float:
    """How much faster the last three windows were than the three before them."""
    return statistics.mean(rates[-3:]) / statistics.mean(rates[-6:-3]) - 1 if len(rates) >= 6 else float("inf")


def compilers_share(used: Usage) -> float:
    return sum(spent for (_, name), spent in used.threads.items() if "Compiler" in name) / used.seconds


def warm_up(cassandra: Cassandra, rows: Sequence[Row], seconds_max: int) -> str:
    """Sends the load of all rows at once until the rate is flat. Returns a sentence about how it has ended."""
    rates: list[float] = []
    options = ["cassandra", "--warmup", 0, "--seconds", WINDOW_SECONDS, "--in-flight", 64 // len(rows)]
    for seconds in range(WINDOW_SECONDS, seconds_max + 1, WINDOW_SECONDS):
        before = cassandra.usage()
        with contextlib.ExitStack() as undo:
            loads = [cassandra.load("measure", r.operation, *options, "--pattern", r.pattern) for r in rows]
            for load in loads:
                undo.callback(load.kill)
            rates.append(sum(json.loads(output(load))["per_second"] for load in loads))
        compiling = compilers_share(cassandra.usage().since(before))
        print(f"warm-up, {seconds:3} s {rates[-1]:6}/s  compilers {compiling:.1%} of the processor time", flush=True)
        if gain(rates) <= FLAT and compiling <= FLAT:
            return f"Cassandra's rate was flat after a warm-up of {seconds} s"
    return f"{NOT_WARM}: the warm-up has hit its cap of {seconds_max} s, so Cassandra's figures may be too low"


def take_turn(cluster: Cluster, title: str, system: str, row: Row, seconds: int) -> Figures:
    options = ["--pattern", row.pattern]
    figures = cluster.measure(title, seconds, operation=row.operation, options=options, system=system)
    return figures | {"memory_mib": statistics.mean(map(cluster.memory, cluster.first)) / 1024}


def compare_row(
    quoral: Cluster, cassandra: Cassandra, title: str, rounds: int, seconds: int
) -> dict[str, list[Figures]]:
    """Cassandra never stands still, because its nodes would then take each other for dead."""
    row = ROWS[title]
    turns: dict[str, list[Figures]] = {"Quoral": [], "Cassandra": []}
    idle_cores = []
    for name in in_turns(list(turns), rounds):
        if name == "Cassandra":
            turns[name].append(take_turn(cassandra, f"{title}, {name}", "cassandra", row, seconds))
            continue
        cassandra.settle(20)
        with quoral.turn():
            began, before = time.monotonic(), cassandra.usage()
            turns[name].append(take_turn(quoral, f"{title}, {name}", row.quoral_client, row, seconds))
            idle_cores.append(cassandra.usage().since(before).seconds / (time.monotonic() - began))
    compare(title, turns, FIELDS | {"client's CPU µs": "client_cpu_us", "resident MiB of a node": "memory_mib"})
    print(f"=> {title}: Cassandra used up to {max(idle_cores):.2f} cores in Quoral's turns")
    for name, figures in turns.items():
        if failed := sum(turn["errors"] + turn["unmet"] for turn in figures):
            print(f"=> {title}: {failed} requests or conditions have FAILED in {name}")
    return turns


def measure(run: Run, commit_log: str, warmup_max: int, titles: Sequence[str] = tuple(ROWS)) -> Comparison:
    rows = [ROWS[title] for title in titles]
    print(f"Cassandra {VERSION} with commitlog_sync: {commit_log}. Ratios are Quoral ÷ Cassandra.", flush=True)
    with running_cassandra(run, commit_log) as cassandra, run.cluster("now", 3) as quoral:
        cassandra.favour_compilers(15)
        fill(cassandra, "cassandra", rows)
        verdict = warm_up(cassandra, rows, warmup_max)
        cassandra.favour_compilers(0)
        print(verdict, flush=True)
        quoral.start_all()
        with quoral.turn():
            quoral.create_cas_keyspace()
            fill(quoral, "quoral-default", rows)
            quoral.settle(30)
        turns = {title: compare_row(quoral, cassandra, title, run.rounds or 3, run.seconds or 4) for title in titles}
        print(f"=> {verdict}")
    return Comparison(turns, is_warm=not verdict.startswith(NOT_WARM))
