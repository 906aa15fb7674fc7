"""The supervisor contains misbehaving services and stops all of their processes.

Each test runs a hostile service next to a healthy one named `calm`. It checks that neither the
healthy service nor the supervisor is affected.
"""

from __future__ import annotations

import os
import secrets
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import StorageError
from steadlib.limits import HOOK_LOG_KEEP, LOG_KEEP
from tests.support.disks import small_disk
from tests.support.fleet.witness import (
    assert_unaffected,
    find_marked_processes,
    install_healthy_service,
    is_healthy_service_up,
    stead,
)
from tests.support.supervisor.cgroups import needs_cgroups
from tests.support.supervisor.real_supervisor import (
    STEAD,
    RealSupervisor,
    install_package,
    run_supervisor,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealSupervisor]:
    """Yield a shared supervisor that uses cgroups if this machine has them."""
    root = Root(tmp_path_factory.mktemp("hostile") / "root")
    install_healthy_service(root)
    with run_supervisor(root, stead=STEAD) as supervisor:
        supervisor.load("t/calm")
        yield supervisor


@pytest.fixture(scope="module")
def bare_host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealSupervisor]:
    """Yield a shared supervisor that has no access to cgroups."""
    hide_cgroups = ["unshare", "--mount", "sh", "-c", 'umount -R /sys/fs/cgroup && exec "$@"', "sh"]
    if subprocess.run([*hide_cgroups, "true"], check=False, capture_output=True).returncode:
        pytest.skip("hiding cgroups requires root and a mounted cgroup file system")
    root = Root(tmp_path_factory.mktemp("bare") / "root")
    install_healthy_service(root)
    with run_supervisor(root, within=hide_cgroups) as supervisor:
        assert supervisor.send_command("sup status")["containment"].startswith("session only")
        supervisor.load("t/calm")
        yield supervisor


class HostileService:
    """A service with a unique name, which appears in the command line of all its processes."""

    def __init__(self, host: RealSupervisor) -> None:
        self.host, self.name = host, f"villain-{secrets.token_hex(4)}"
        self.data = host.root.service(self.name) / "data"
        self.logs = host.root.service(self.name) / "logs"

    def install(
        self, script: str, *, hooks: dict[str, str] | None = None, service: str = ""
    ) -> None:
        """Install a Python script as the service. `{name}` is replaced with the service's name."""
        files = {f"hooks/{hook}": text for hook, text in (hooks or {}).items()}
        ident = f"t/{self.name}/1.0/20260101000000"
        install_package(
            self.host.root,
            ident,
            files={
                "service.py": script.replace("{name}", self.name),
                "service.toml": service,
                **files,
            },
            metafiles={"SHUTDOWN_TIMEOUT": "1\n"},
        )

    def load(self, *, wait_s: float = 20, limits: tuple[str, ...] = ()) -> None:
        self.host.load(f"t/{self.name}", wait_s=wait_s, limits=list(limits))

    def list_pids(self) -> list[int]:
        return find_marked_processes(self.name)

    def wait_for_processes(self, count: int) -> None:
        self.host.until(
            f"the service has {count} processes", lambda: len(self.list_pids()) >= count
        )

    def stop(self) -> None:
        """Stop the service, and assert that none of its processes remain."""
        assert self.host.send_command("stop", name=self.name)["state"] == "down"
        assert self.list_pids() == []

    def stop_and_wait(self) -> None:
        """Stop the service and wait for its processes, because a killed hook may exit later."""
        assert self.host.send_command("stop", name=self.name)["state"] == "down"
        self.host.until("all processes have exited", lambda: self.list_pids() == [])

    def log_bytes(self, stream: str) -> int:
        return sum(
            path.stat().st_size for path in self.logs.glob(f"{stream}.log*") if path.is_file()
        )


@pytest.fixture
def hostile(request: pytest.FixtureRequest) -> Iterator[HostileService]:
    service = HostileService(request.getfixturevalue(getattr(request, "param", "host")))
    yield service
    service.host.send_command("unload", name=service.name)
    assert service.list_pids() == []


with_and_without_cgroups = pytest.mark.parametrize("hostile", ["host", "bare_host"], indirect=True)


DOUBLE_FORK_SCRIPT = """
import os, time
if os.fork() == 0:
    os.setsid()
    if os.fork() == 0:
        os.setsid()
        {and then}
        time.sleep(1000)
    os._exit(0)
time.sleep(1000)
"""


@with_and_without_cgroups
def test_stop_kills_a_double_forked_daemon(hostile: HostileService) -> None:
    hostile.install(DOUBLE_FORK_SCRIPT.replace("{and then}", ""))
    with assert_unaffected(hostile.host):
        hostile.load()
        hostile.wait_for_processes(2)
        hostile.stop()


@needs_cgroups
def test_stop_kills_a_daemon_that_clears_its_environment(hostile: HostileService) -> None:
    """Only a cgroup can track such a process."""
    hostile.install(
        DOUBLE_FORK_SCRIPT.replace(
            "{and then}", 'os.execve("/bin/sh", ["/bin/sh", "-c", "sleep 1000; : {name}"], {})'
        )
    )
    with assert_unaffected(hostile.host):
        hostile.load()
        hostile.wait_for_processes(2)
        hostile.stop()


@with_and_without_cgroups
def test_daemons_do_not_accumulate_across_restarts(hostile: HostileService) -> None:
    """The service forks a daemon and exits. The daemon is killed before the next start."""
    hostile.install(
        "import os, sys, time\nif os.fork() == 0:\n    os.setsid()\n    time.sleep(1000)\n"
        "sys.exit(0)\n"
    )
    with assert_unaffected(hostile.host):
        hostile.load(wait_s=0)
        hostile.host.until(
            "the service has restarted four times",
            lambda: hostile.host.service_status(hostile.name)["restarts"] >= 4,
        )
        # Only the current instance and its daemon may exist.
        assert len(hostile.list_pids()) <= 2
        hostile.stop()


IGNORE_SIGNALS_SCRIPT = """
import os, signal, time
for number in signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}:
    try:
        signal.signal(number, signal.SIG_IGN)
    except OSError:
        pass
os.fork()
os.fork()
"""


@with_and_without_cgroups
@pytest.mark.parametrize(
    "last_statement",
    ["time.sleep(1000)", "os.kill(os.getpid(), signal.SIGSTOP)", "while True: pass"],
)
def test_stop_kills_processes_that_ignore_all_signals(
    hostile: HostileService, last_statement: str
) -> None:
    """The processes may be sleeping, suspended or busy."""
    hostile.install(IGNORE_SIGNALS_SCRIPT + last_statement)
    with assert_unaffected(hostile.host):
        hostile.load()
        hostile.wait_for_processes(4)
        hostile.stop()


@with_and_without_cgroups
def test_stop_kills_a_bounded_fork_bomb_without_resource_limits(hostile: HostileService) -> None:
    hostile.install("import os, time\nfor _ in range(8):\n    os.fork()\ntime.sleep(1000)\n")
    with assert_unaffected(hostile.host):
        hostile.load()
        hostile.wait_for_processes(256)  # Each of the eight forks doubles the count.
        hostile.stop()


@needs_cgroups
def test_stop_kills_a_fork_bomb_at_its_pid_limit(hostile: HostileService) -> None:
    """Killed processes are replaced immediately, so the whole cgroup must be killed at once."""
    hostile.install(
        "import os\nwhile True:\n    try:\n        os.fork()\n    except OSError:\n"
        "        os.nice(1)\n"
    )
    with assert_unaffected(hostile.host):
        hostile.load(limits=("pids=40", "cpu=0.1"))
        unenforced_limits = hostile.host.service_status(hostile.name)["less"]
        if any(word in line for line in unenforced_limits for word in ("pids", "cpu")):
            pytest.skip("; ".join(unenforced_limits))
        hostile.wait_for_processes(38)  # This is close to the limit of 40.
        assert len(hostile.list_pids()) <= 40
        hostile.stop()


FLOOD_SCRIPT = """
import os, sys, time
from pathlib import Path
lines = b"0123456789012345678901234567890\\n" * 32768
for _ in range(300):
    rest = memoryview(lines)
    while rest:
        rest = rest[os.write({fd}, rest):]
Path(sys.argv[2], "done").touch()
time.sleep(1000)
"""


@pytest.mark.parametrize("fd", [1, 2])
def test_output_flood_is_rate_limited(hostile: HostileService, fd: int) -> None:
    """The service writes 300 MiB. The log stays within its size limit and reports the loss."""
    hostile.install(FLOOD_SCRIPT.format(fd=fd))
    with assert_unaffected(hostile.host):
        hostile.load()
        hostile.host.until("all output is written", (hostile.data / "done").exists)
        assert hostile.log_bytes("run") <= LOG_KEEP
        hostile.stop()
    log = b"".join(path.read_bytes() for path in hostile.logs.glob("run.log*") if path.is_file())
    assert b"bytes per second exceeded: dropping output" in log
    assert b"dropped: rate limit exceeded" in log


CLOSE_STREAMS_SCRIPT = """
import os, socket, sys, time
from pathlib import Path
for fd in (0, 1, 2):
    os.close(fd)
kept = [socket.socketpair() for _ in range(4)]
try:
    os.write(1, b"into a socket")
    os.close(1)
    os.write(1, b"into nothing")
except OSError:
    Path(sys.argv[2], "refused").touch()
time.sleep(1000)
"""


def test_service_that_closes_its_standard_streams_can_be_restarted_and_stopped(
    hostile: HostileService,
) -> None:
    hostile.install(CLOSE_STREAMS_SCRIPT)
    with assert_unaffected(hostile.host):
        hostile.load()
        hostile.host.until("the streams are closed", (hostile.data / "refused").exists)
        os.kill(hostile.host.service_status(hostile.name)["pid"], signal.SIGKILL)
        hostile.host.until(
            "the service has restarted",
            lambda: hostile.host.service_status(hostile.name)["restarts"] == 1,
        )
        hostile.host.until_state(hostile.name, "ready")
        hostile.stop()


SLEEP_SCRIPT = "import time\ntime.sleep(1000)\n"


def build_hanging_hook(hostile: HostileService) -> str:
    return (
        f"#!/bin/sh\ntrap '' TERM HUP INT\nsh -c 'sleep 1000; : {hostile.name}' &\n"
        f"touch {hostile.data}/hangs\nwait\n"
    )


@pytest.mark.parametrize("hook", ["init", "ready", "health-check", "post-run", "reconfigure"])
def test_stop_kills_a_hanging_hook_and_its_children(hostile: HostileService, hook: str) -> None:
    hostile.install(SLEEP_SCRIPT, hooks={hook: build_hanging_hook(hostile)})
    with assert_unaffected(hostile.host):
        hostile.load(wait_s=0)
        if hook == "reconfigure":
            hostile.host.until_state(hostile.name, "ready")
            hostile.host.apply(f"{hostile.name}.default", 1, 'word = "second"\n', wait_s=0)
        hostile.host.until("the hook hangs", (hostile.data / "hangs").exists)
        hostile.stop_and_wait()


def test_hanging_pre_stop_hook_does_not_block_other_services(hostile: HostileService) -> None:
    hostile.install(SLEEP_SCRIPT, hooks={"pre-stop": build_hanging_hook(hostile)})
    with assert_unaffected(hostile.host):
        hostile.load()
        hostile.host.send_command("stop", name=hostile.name, wait_s=0)
        hostile.host.until("the hook hangs", (hostile.data / "hangs").exists)
        other = HostileService(hostile.host)
        other.install(SLEEP_SCRIPT)
        other.load()
        other.stop()
        hostile.host.send_command("unload", name=other.name)
        for pid in find_marked_processes(f"{hostile.name}/hooks/pre-stop"):
            os.killpg(os.getpgid(pid), signal.SIGKILL)
        hostile.host.until_state(hostile.name, "down")
        assert hostile.list_pids() == []


@pytest.mark.parametrize("command", ["head -c 100000000 /dev/zero", "yes | head -c 100000000"])
def test_hook_log_is_bounded_when_a_hook_writes_100_mb(
    hostile: HostileService, command: str
) -> None:
    """The log keeps the end of the output, whether that is one long line or many short ones."""
    hostile.install(
        SLEEP_SCRIPT, hooks={"init": f"#!/bin/sh\n{command} >&2\n{command} | head -c 1000\n"}
    )
    with assert_unaffected(hostile.host):
        hostile.load(wait_s=100)
        assert hostile.log_bytes("init") <= HOOK_LOG_KEEP
        assert b"init exited with code 0" in (hostile.logs / "init.log").read_bytes()[-300:]
        hostile.stop()


# --- a full disk


@pytest.fixture
def small_root(tmp_path: Path) -> Iterator[Root]:
    """Yield a root directory on a 48 MiB file system."""
    with small_disk(tmp_path / "small", "48m") as mount_point:
        yield Root(mount_point / "root")


FILL_DISK_SCRIPT = """
import os, sys, time
from pathlib import Path
hog = open(Path(sys.argv[2], "hog"), "ab", buffering=0)
while True:
    try:
        hog.write(bytes(65536))
    except OSError:
        print("full", "of" * 500, flush=True)
        time.sleep(0.01)
"""


def test_host_keeps_running_when_a_service_fills_the_disk(small_root: Root) -> None:
    """Running services stay up, and the supervisor can restart.

    Operations that need disk space report the cause, and succeed once space is available.
    """
    install_healthy_service(small_root)
    with run_supervisor(small_root, stead=STEAD) as host:
        host.load("t/calm")
        hostile = HostileService(host)
        hostile.install(FILL_DISK_SCRIPT)
        with assert_unaffected(hostile.host):
            hostile.load(wait_s=0)
            host.until("the disk is full", lambda: os.statvfs(small_root.path).f_bavail == 0)
            with pytest.raises(StorageError, match="no space left") as caught:
                host.send_command("stop", name=hostile.name)
            # The error suggests a command that works on a full disk.
            assert "stead svc unload" in caught.value.next
            stead(small_root, "svc", "status", "--json")
        # The healthy service survives a crash of the supervisor, and then of its parent process.
        pid = host.service_status("calm")["pid"]
        host.kill_supervisor()
        host.until_state("calm", "ready")
        assert host.service_status("calm")["pid"] == pid
        host.process.kill()
        host.process.wait(30)
    with run_supervisor(small_root, stead=STEAD) as host:
        host.until_state("calm", "ready")
        assert host.service_status("calm")["pid"] == pid
        assert is_healthy_service_up(host)
        # A killed service cannot restart until there is space again.
        os.kill(pid, signal.SIGKILL)
        host.until(
            "the status reports the full disk",
            lambda: "no space left" in host.service_status("calm")["because"].lower(),
        )
        host.send_command("unload", name=hostile.name)
        assert hostile.list_pids() == []
        (hostile.data / "hog").unlink()
        host.until("the healthy service responds again", lambda: is_healthy_service_up(host))
        assert host.service_status("calm")["pid"] != pid
        assert b"dropped: No space left" in (hostile.logs / "run.log").read_bytes()
