"""The `changes` loop of kill_loops.py, which kills processes during zero-downtime updates.

A host runs the reverse proxy (`web-server`), a service that binds its own port, and a service that
receives its socket from Stead. A client continuously requests both services through the proxy.

Each round starts an update (a restart, a new release or a new configuration) of one of the three.
At a random point in the update, it sends SIGKILL to the supervisor, the holder, the proxy or a
service. Some kills of the supervisor or holder also kill an instance of the updated service. Once
the host has settled, these invariants must hold:

- Each service has one process and one listening socket. The process responds, and the status
  reports its PID and release.
- No service ever had three instances, and the supervisor logged no internal error.
- The update is complete, unless an instance of the updated service was killed.
- Killing only the supervisor or holder failed no request. Killing an instance failed at most two
  (one in progress and one in the socket's backlog), and no connection was refused.

A round mostly waits, so several hosts run concurrently. If the proxy is not installed, the client
connects to the services directly.
"""

from __future__ import annotations

import http.client
import os
import random
import shutil
import signal
import socket
import threading
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.kill_host import (
    DEADLINE_S,
    FAST_RESTART_OPTIONS,
    BrokenError,
    Host,
    IterationLimit,
    Report,
    require,
    temporary_host,
    wait_until,
)
from steadlib.errors import SteadError
from steadlib.linux import procfs
from supervisor.holder import sock_diag
from supervisor.model.lifecycle.events import TRIAL_S
from tests.support.ports import free_port

HOSTS = 10
OWN_PORT_SERVICE, SOCKET_ACTIVATED_SERVICE, PROXY = "own-port", "handed-port", "web-server"
RELEASES = ("1.0/20260101000000", "1.1/20260102000000")
OPTIONS = {"warm_up_s": 0.3}
# The probability that a kill of the supervisor or holder also kills an updating instance.
INSTANCE_KILL_PROBABILITY = 0.25
REQUEST_INTERVAL_S, POLL_INTERVAL_S = 0.1, 0.25

# A server that responds with its PID, release and configured word. It creates the file `thrice` if
# two other instances are running. Its arguments are the release, word, port and data directory.
WEB_SCRIPT = """
import _signal, _socket, fcntl, os, select, sys, time
release, word, port, data = sys.argv[1:]
for place in "ab":
    try:
        fcntl.flock(os.open(f"{data}/{place}", os.O_CREAT), fcntl.LOCK_EX | fcntl.LOCK_NB)
        break
    except OSError:
        pass
else:
    os.open(f"{data}/thrice", os.O_CREAT)
time.sleep(0.3)
if "LISTEN_FDS" in os.environ:
    listening = _socket.socket(fileno=3)
else:
    listening = _socket.socket()
    listening.setsockopt(_socket.SOL_SOCKET, _socket.SO_REUSEADDR, 1)
    listening.bind(("127.0.0.1", int(port)))
    listening.listen(100)
stopped, stop = os.pipe()
_signal.signal(_signal.SIGTERM, lambda *_: os.write(stop, b"."))
while stopped not in select.select([listening, stopped], [], [])[0]:
    connection = _socket.socket(fileno=listening._accept()[0])
    _socket.socket(type=_socket.SOCK_DGRAM).bind(("127.0.0.1", 0))  # as for a DNS request
    try:
        connection.recv(4000)
        connection.sendall(f"HTTP/1.0 200 OK\\r\\n\\r\\n{os.getpid()} {release} {word}".encode())
    except OSError:
        pass
    connection.close()
time.sleep(0.3)
"""
WEB_RUN_HOOK = (
    "#!/bin/sh\nexec {python} -S -E {package}/web.py RELEASE {{{{cfg.word}}}} {{{{cfg.port}}}} "
    "{data}\n"
)
WEB_TOML = "overlap = true\n[ready]\nhttp = 'http://127.0.0.1:{{cfg.port}}/'\ninterval_s = 0.2\n"
LISTEN = 'listen = ["127.0.0.1:{{cfg.port}}"]\n'


class KillWindow(NamedTuple):
    """A phase of an update during which a process may be killed.

    The kill happens `from_s` to `to_s` seconds after the holder has a process whose name is the
    service name plus `holder_suffix`. If that suffix is empty, the delay counts from the update
    command.
    """

    name: str
    holder_suffix: str
    from_s: float
    to_s: float
    weight: int


KILL_WINDOWS = (
    KillWindow("the change begins", "", 0, 0.1, 2),
    KillWindow("the new instance starts", "._next", 0, 0.7, 4),
    KillWindow("traffic switches to the new instance", "._former", 0, 0.05, 1),
    KillWindow("the old instance is on standby", "._former", 0, 2, 2),
    KillWindow("the old instance stops", "._former", TRIAL_S - 0.1, TRIAL_S + 0.4, 1),
)


class Response(NamedTuple):
    pid: int
    release: str
    word: str


class Site:
    """The test services on one host.

    `web_server` is the directory of the installed reverse proxy package, or None to omit it.
    """

    def __init__(self, host_under_test: Host, web_server: Path | None) -> None:
        self.host = host_under_test
        self.ports = {
            name: free_port()
            for name in (
                OWN_PORT_SERVICE,
                SOCKET_ACTIVATED_SERVICE,
                *([PROXY] if web_server else []),
            )
        }
        for release in RELEASES:
            for name, listen in ((OWN_PORT_SERVICE, ""), (SOCKET_ACTIVATED_SERVICE, LISTEN)):
                defaults = f'port = {self.ports[name]}\nword = "first"\n'
                files = {
                    "web.py": WEB_SCRIPT,
                    "service.toml": listen + WEB_TOML,
                    "default.toml": defaults,
                    "EXPORTS": "port=port\n",
                }
                host_under_test.install_package(
                    name, WEB_RUN_HOOK.replace("RELEASE", release), release, **files
                )
            if web_server is not None:
                package = shutil.copytree(
                    web_server,
                    host_under_test.root.path / "pkgs" / "t" / PROXY / release,
                    symlinks=True,
                )
                (package / "IDENT").unlink()
                (package / "IDENT").write_text(f"t/{PROXY}/{release}\n")

    def start(self) -> None:
        self.host.launch(POLL_INTERVAL_S)
        if PROXY in self.ports:
            self._apply(
                PROXY,
                f"http-port = {self.ports[PROXY]}\nhttps-port = {free_port()}\n"
                "access-log = false\n",
            )
        for name in self.ports:
            if name != PROXY:
                self.configure(name, "first")
            self.host.send_command(
                "load", ident=f"t/{name}/{RELEASES[0]}", options=OPTIONS, wait_s=0
            )
        self.wait_until_settled()

    def configure(self, name: str, word: str) -> None:
        self._apply(name, f'word = "{word}"\nweb.domains = "{name}.example.org"\n')

    def _apply(self, name: str, text: str) -> None:
        self.host.send_command(
            "config apply", group=f"{name}.default", body=text.encode(), wait_s=0
        )

    def request(self, name: str) -> Response:
        """Request a service, through the proxy if there is one. Raise OSError on failure."""
        with closing(
            http.client.HTTPConnection(
                "127.0.0.1", self.ports.get(PROXY, self.ports[name]), timeout=DEADLINE_S
            )
        ) as connection:
            try:
                connection.request("GET", "/", headers={"Host": f"{name}.example.org"})
                response = connection.getresponse()
                text = response.read().decode()
                pid, release, word = text.split()
                return Response(int(pid), release, word)
            except http.client.HTTPException as error:
                raise OSError(repr(error)) from None
            except ValueError:
                raise OSError(f"HTTP {response.status}: {text[:200]}") from None

    def find_instances(self) -> dict[str, list[int]]:
        """Return the PIDs of each service according to /proc."""
        pids_by_service: dict[str, list[int]] = {name: [] for name in self.ports}
        for pid in procfs.iter_pids():
            command = procfs.read_proc_file(f"/proc/{pid}/cmdline").decode(errors="replace")
            for name, pids in pids_by_service.items():
                if command.endswith(
                    (
                        f"{self.host.data_dir(name)}\0",
                        f"{self.host.root.service(name)}/config/settings.json\0",
                    )
                ):
                    pids.append(pid)
        return pids_by_service

    def holder_has_process(self, name: str) -> bool:
        return (self.host.root.sup / "held" / f"{name}.json").exists()

    def find_unsettled_reason(self, expected: dict[str, dict[str, str]]) -> str:
        """Return the reason why the host has not settled yet, or "" if it has.

        `expected` maps a service name to the release or word that its response must contain.
        """
        # During an update, the holder calls the new instance `._next` and the old one `._former`.
        if leftovers := [
            name + suffix
            for name in self.ports
            for suffix in ("._next", "._former")
            if self.holder_has_process(name + suffix)
        ]:
            return f"the holder has leftover entries: {leftovers}"
        rows = self.host.get_statuses()
        if not_ready_reasons := [
            row["because"] for row in rows.values() if row["state"] != "ready" or "next" in row
        ]:
            return f"not ready: {not_ready_reasons}"
        instances = self.find_instances()
        listening = Counter(
            listener.port
            for listener in sock_diag.iter_sockets(socket.IPPROTO_TCP, sock_diag.LISTENING)
        )
        for name, port in self.ports.items():
            reported = {"pid": rows[name]["pid"], "release": rows[name]["release"].split("/", 2)[2]}
            if instances[name] != [reported["pid"]] or listening[port] != 1:
                return (
                    f"{name} is {reported}, and has the processes {instances[name]} with "
                    f"{listening[port]} listening sockets"
                )
            actual = reported if name == PROXY else self.request(name)._asdict()
            if (
                not (reported | expected.get(name, {})).items() <= actual.items()
                or not reported.items() <= actual.items()
            ):
                return (
                    f"{name} returns {actual} and reports {reported}, but the expected value is "
                    f"{expected.get(name)}"
                )
        return ""

    def wait_until_settled(self, **expected: dict[str, str]) -> None:
        deadline = time.monotonic() + DEADLINE_S
        while True:
            try:
                unsettled_reason = self.find_unsettled_reason(expected)
            except (SteadError, OSError) as error:
                unsettled_reason = str(error)
            if not unsettled_reason:
                return
            require(
                time.monotonic() < deadline,
                f"the host did not settle within {DEADLINE_S:g} s: {unsettled_reason}",
            )
            time.sleep(POLL_INTERVAL_S)


class Client(threading.Thread):
    """A thread that requests the two services alternately, one request at a time."""

    def __init__(self, site: Site) -> None:
        super().__init__(daemon=True)
        self._site, self._lock, self._failures = site, threading.Lock(), list[OSError]()
        self.response_count, self.stop_event = 0, threading.Event()

    def run(self) -> None:
        while True:
            for name in (OWN_PORT_SERVICE, SOCKET_ACTIVATED_SERVICE):
                with self._lock:
                    try:
                        self._site.request(name)
                        self.response_count += 1
                    except OSError as error:
                        error.add_note(name)
                        self._failures.append(error)
                if self.stop_event.wait(REQUEST_INTERVAL_S):
                    return

    def failures(self) -> list[OSError]:
        """Wait for the current request, then return the failures since the previous call."""
        with self._lock:
            errors, self._failures = self._failures, []
        return errors


class KillRounds:
    """The kill rounds of one host, and their results."""

    def __init__(self, site: Site, client: Client, rng: random.Random) -> None:
        self._site, self._host, self._client, self._rng = site, site.host, client, rng
        self.report, self.counters = Report(), Counter[str]()

    def kill_one(self) -> None:
        """Run random rounds until one kills a process. Add the round's details to any error."""
        rng, names = self._rng, [*self._site.ports]
        kind = rng.choice(["supervisor", "holder", "service", *([PROXY] if PROXY in names else [])])
        victim = (
            rng.choice([OWN_PORT_SERVICE, SOCKET_ACTIVATED_SERVICE]) if kind == "service" else kind
        )
        updated_service = victim if victim in names and rng.random() < 0.7 else rng.choice(names)
        while True:
            update_kind = rng.choice(
                ["restart", "release", *(["configuration"] if updated_service != PROXY else [])]
            )
            (window,) = rng.choices(KILL_WINDOWS, [candidate.weight for candidate in KILL_WINDOWS])
            try:
                if self._run_round(updated_service, update_kind, window, victim):
                    break
            except (BrokenError, SteadError) as error:
                round_label = f"kill {len(self.report.times) + 1} on this host"
                raise BrokenError(
                    f"{round_label}: {update_kind} of {updated_service}, sent SIGKILL to {victim} "
                    f"when {window.name}: {error}"
                ) from error
        self.report.count(kind)
        self.counters[window.name] += 1

    def _run_round(
        self, updated_service: str, update_kind: str, window: KillWindow, victim: str
    ) -> bool:
        """Start an update, kill the victim, and check the invariants.

        Return False if nothing was killed because the update had already finished.
        """
        site, supervisor_pid = self._site, self._host.send_command("sup status")["pid"]
        before = self._host.get_statuses()[updated_service]
        expected = self._start_update(updated_service, update_kind, before)
        if window.holder_suffix:
            wait_until(
                lambda: (
                    site.holder_has_process(updated_service + window.holder_suffix)
                    or site.holder_has_process(f"{updated_service}._former")
                ),
                "a second instance runs",
                0.02,
            )
        time.sleep(self._rng.uniform(window.from_s, window.to_s))
        also_kills_instance = (
            victim not in site.ports and self._rng.random() < INSTANCE_KILL_PROBABILITY
        )
        instances = (
            site.find_instances() if victim in site.ports or also_kills_instance else {}
        ) | {
            "supervisor": [supervisor_pid],
            "holder": [],
        }
        require(
            all(len(pids) <= 2 for pids in instances.values()), f"the processes are {instances}"
        )
        is_updating = (
            not window.holder_suffix
            or site.holder_has_process(f"{updated_service}._next")
            or site.holder_has_process(f"{updated_service}._former")
        )
        killed_at = time.monotonic()
        also_kills_instance = (
            also_kills_instance
            and is_updating
            and self._kill(updated_service, instances[updated_service])
        )
        killed = is_updating and self._kill(victim, instances[victim])
        # Killing an instance of the updated service may abort the update, so any version is valid.
        site.wait_until_settled(
            **(
                {}
                if also_kills_instance or (killed and victim == updated_service)
                else {updated_service: expected}
            )
        )
        self._check_failed_requests(
            killed_both=also_kills_instance, killed_instance=killed and victim in site.ports
        )
        for name in site.ports:
            require(
                not (self._host.data_dir(name) / "thrice").exists(), f"{name} had three instances"
            )
        require(
            b"internal error" not in self._host.log.read_bytes(),
            "the supervisor reported an internal error",
        )
        if killed:
            self.report.times.append(time.monotonic() - killed_at)
        return killed

    def _check_failed_requests(self, *, killed_both: bool, killed_instance: bool) -> None:
        """Check that no more requests failed than the kill allows.

        `killed_both` means that an instance was killed along with the supervisor or holder. In
        that case, failures are counted but not limited.
        """
        failures = self._client.failures()
        descriptions = [f"{error.__notes__[0]}: {error}" for error in failures]
        message = f"requests failed: {descriptions}"
        if killed_both:
            self.counters.update({"with_a_copy": 1, "failed_requests_of_these": len(failures)})
        elif killed_instance:
            refused = any(isinstance(failure, ConnectionRefusedError) for failure in failures)
            require(PROXY not in self._site.ports or (len(failures) <= 2 and not refused), message)
            self.counters["failed_requests"] += len(failures)
        else:
            require(not failures, message)

    def _start_update(self, name: str, update_kind: str, before: dict[str, Any]) -> dict[str, str]:
        """Start an update and return the fields that responses must contain afterwards."""
        if update_kind == "release":
            release = next(each for each in RELEASES if not before["release"].endswith(each))
            self._host.send_command(
                "load", ident=f"t/{name}/{release}", options=OPTIONS, force=True, wait_s=0
            )
            return {"release": release}
        if update_kind == "configuration":
            word = f"word{self._rng.getrandbits(32)}"
            self._site.configure(name, word)
            return {"word": word}
        self._host.send_command("restart", name=name, wait_s=0)
        return {}

    def _kill(self, victim: str, pids: list[int]) -> bool:
        """Kill the holder or a random one of `pids`. Return False if it had already exited."""
        if victim == "holder":
            assert self._host.process is not None
            self._host.process.kill()
            self._host.process.wait()
            # Simulate the delay before systemd restarts the holder.
            time.sleep(self._rng.choice([0, 0.1, 1]))
            self._host.launch(POLL_INTERVAL_S)
            return True
        with suppress(ProcessLookupError):
            require(pids, "the target has no process")
            os.kill(pid := self._rng.choice(pids), signal.SIGKILL)
            wait_until(lambda: not procfs.is_alive(pid), "the killed process exits")
            return True
        return False


@contextmanager
def start_kill_rounds(web_server: Path | None, seed: str) -> Iterator[KillRounds]:
    with temporary_host(*FAST_RESTART_OPTIONS, "--own-user", "--no-mdns") as host_under_test:
        site = Site(host_under_test, web_server)
        site.start()
        client = Client(site)
        client.start()
        rounds = KillRounds(site, client, random.Random(seed))  # noqa: S311  Reproducible kills.
        try:
            yield rounds
        finally:
            client.stop_event.set()
            client.join()
            rounds.counters["responses"] = client.response_count


def kill_changes(
    count: int,
    *,
    minutes: float = 1e6,
    seed: int = 0,
    hosts: int = HOSTS,
    web_server: Path | None = None,
) -> Report:
    """Run `count` kills across several hosts. Raise an error if an invariant is violated.

    The reported times run from each kill until the host has settled.
    """
    numbers, lock, stop_event = (
        iter(IterationLimit(count, minutes)),
        threading.Lock(),
        threading.Event(),
    )

    def goes_on() -> bool:
        with lock:
            return not stop_event.is_set() and next(numbers, None) is not None

    def work(number: int) -> KillRounds:
        try:
            with start_kill_rounds(web_server, f"{seed} {number}") as rounds:
                while goes_on():
                    rounds.kill_one()
        except BaseException:
            stop_event.set()
            raise
        return rounds

    with ThreadPoolExecutor(hosts) as threads:
        try:
            finished_rounds = list(threads.map(work, range(min(hosts, count))))
        finally:
            stop_event.set()  # This also stops the workers on Ctrl-C.
    kills, facts = Counter[str](), Counter[str]()
    for host_rounds in finished_rounds:
        kills.update(host_rounds.report.kills)
        facts.update(host_rounds.counters)
    return Report(
        dict(kills),
        [took_s for each in finished_rounds for took_s in each.report.times],
        dict(facts),
    )
