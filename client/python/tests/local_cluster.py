"""A cluster of real node processes on loopback, for tests and benchmarks."""

import json
import os
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Self

from headwater import Client


def program(name: str) -> Path:
    if "TEST_PROGRAMS" not in os.environ:
        raise RuntimeError("set TEST_PROGRAMS to the directory with rw-node, ro-node and headwater")
    return Path(os.environ["TEST_PROGRAMS"], name).resolve()


def wait_until(condition: Callable[[], object], what: str, seconds: float = 60) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            raise TimeoutError(f"timed out waiting until {what}")
        time.sleep(0.01)


class Cluster:
    """One RW and some ROs. Every node gets `flags`, and logs to `directory`."""

    def __init__(self, directory: Path, *flags: str, replicas: int = 2) -> None:
        self.nodes: list[str] = []
        self._directory = directory
        self._processes: list[subprocess.Popen[bytes]] = []
        # The RW then changes only when a test says so, and any RO can take over although its port is not fixed.
        for flag, value in [("--commit", "local"), ("--election-timeout", "off"), ("--voter", "on")]:
            if flag not in (given.partition("=")[0] for given in flags):
                flags += (flag, value)
        self._flags = flags
        self._rw = 0
        try:
            self._add("rw-node", *flags)
            for _ in range(replicas):
                self._add("ro-node", "--rw", self.nodes[0], *flags)
        except BaseException:
            self.__exit__()
            raise

    def _add(self, role: str, *flags: str) -> None:
        self.nodes.append(self._start(role, f"node-{len(self.nodes)}", "127.0.0.1:0", *flags))

    def _start(self, role: str, name: str, address: str, *flags: str) -> str:
        ready, log = self._directory / f"{name}.ready", self._directory / f"{name}.log"
        command = [str(program(role)), "--name", name, "--data-dir", name, "--ready-file", ready.name, *flags]
        command += ["--listen", address, "--pg-listen", "off", "--http-listen", "off"]
        ready.unlink(missing_ok=True)
        with log.open("ab") as output:
            process = subprocess.Popen(command, cwd=self._directory, stdout=output, stderr=output)
        self._processes.append(process)
        wait_until(lambda: process.poll() is not None or (ready.exists() and ready.read_text()), f"{name} serves")
        if process.returncode is not None:
            raise RuntimeError(f"{name} exited: {log.read_text()}")
        return ready.read_text().strip()

    @property
    def rw(self) -> str:
        """The address of the current RW."""
        return self.nodes[self._rw]

    @property
    def pids(self) -> list[int]:
        """The process id of each node."""
        return [process.pid for process in self._processes]

    def cli(self, *arguments: str) -> str:
        """Runs the `headwater` command against the cluster, and returns its output."""
        return subprocess.check_output([program("headwater"), "--nodes", ",".join(self.nodes), *arguments], text=True)

    def switchover(self) -> None:
        """Makes the next node the RW."""
        self._rw = (self._rw + 1) % len(self.nodes)
        self.cli("switchover", "--to", f"node-{self._rw}")

    def fail_over(self) -> None:
        """Kills the RW, waits until another node has been elected, and restarts the former one as an RO."""
        lost, process = self._rw, self._processes[self._rw]
        process.kill()
        process.wait()
        others = [node for node in self.nodes if node != self.nodes[lost]]
        with Client.connect(others, timeout=60) as client:
            client.append("failover", b"")
        self._start("ro-node", f"node-{lost}", self.nodes[lost], "--rw", others[0], *self._flags)
        self._processes[lost] = self._processes.pop()
        nodes = json.loads(self.cli("--json", "status", "--wait", "60s"))["nodes"]
        [self._rw] = (self.nodes.index(node["address"]) for node in nodes if node["status"]["role"] == "rw")

    def frozen_rw(self) -> AbstractContextManager[None]:
        """Suspends the RW, so that writes stay in flight."""
        return self.frozen(self._rw)

    @contextmanager
    def frozen(self, node: int) -> Iterator[None]:
        """Suspends the node with this index."""
        process = self._processes[node]
        process.send_signal(signal.SIGSTOP)
        os.waitpid(process.pid, os.WUNTRACED)
        try:
            yield
        finally:
            process.send_signal(signal.SIGCONT)

    @contextmanager
    def outage(self) -> Iterator[None]:
        """Kills a cluster's only node, and restarts it at the same address."""
        [address] = self.nodes
        self.__exit__()
        self._processes.clear()
        yield
        self._start("rw-node", "node-0", address, *self._flags)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._processes:
            process.kill()
            process.wait()
