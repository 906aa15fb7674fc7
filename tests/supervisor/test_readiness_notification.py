"""Tests for readiness notification through a systemd notify socket or an s6-style descriptor.

The tests use a real supervisor and holder (the parent process that receives notifications). The
sample service reports readiness once the file `go` exists, and then creates the file `notified`.
"""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor

pytestmark = pytest.mark.slow

WEB = "t/web/1.0/20260101000000"
NOTIFY, FD = "[ready]\nnotify = true\ndeadline_s = 60\n", "[ready]\nfd = 3\ndeadline_s = 60\n"
HEAD = "#!/bin/sh\ncd {{sh pkg.svc_data_path}}; echo start $$ >> notes\n"
WAIT = "while ! [ -e go ]; do sleep 0.02; done\n"
# The s6 protocol: write a newline to the descriptor and close it.
BY_FD = f"{HEAD}{WAIT}echo >&3; exec 3>&-; touch notified\nexec sleep 1000\n"
# The sd_notify protocol, implemented in C without libsystemd.
BY_NOTIFY_C = r"""
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>
static void notify(const char *text) {
    struct sockaddr_un to = {.sun_family = AF_UNIX};
    strncpy(to.sun_path, getenv("NOTIFY_SOCKET"), sizeof to.sun_path - 1);
    int fd = socket(AF_UNIX, SOCK_DGRAM, 0);
    sendto(fd, text, strlen(text), 0, (struct sockaddr *)&to, sizeof to);
    close(fd);
}
int main(void) {
    notify("STATUS=reading 3 of 9 tables");
    while (access("go", F_OK)) usleep(20000);
    notify("READY=1\nMAINPID=1");
    fclose(fopen("notified", "w"));
    for (;;) pause();
}
"""


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "r")


@pytest.fixture(params=["notify", "fd"])
def method(request: pytest.FixtureRequest, root: Root, tmp_path: Path) -> str:
    """Install a service that uses each notification method in turn, and return the method."""
    method: str = request.param
    if method == "fd":
        install_package(root, WEB, files={"service.toml": FD, "hooks/run": BY_FD})
        return method
    compiler = shutil.which("cc")
    if compiler is None:
        pytest.skip("no C compiler")
    (tmp_path / "it.c").write_text(BY_NOTIFY_C)
    subprocess.run([compiler, "-o", str(tmp_path / "it"), str(tmp_path / "it.c")], check=True)
    install_package(
        root, WEB, files={"service.toml": NOTIFY, "hooks/run": f"{HEAD}exec {tmp_path / 'it'}\n"}
    )
    return method


def start_service(host: RealSupervisor) -> int:
    """Start the service, which is not ready yet, and return its PID."""
    host.load("t/web", wait_s=0)
    host.until_listed("web", "starting")
    host.until("the service has started", lambda: host.recorded_events("web") == ["start"])
    pid: int = host.service_status("web")["pid"]
    return pid


def get_data_path(host: RealSupervisor, name: str) -> Path:
    return host.root.service("web") / "data" / name


def test_service_is_ready_only_after_notification(root: Root, method: str) -> None:
    """Until then, the status shows the service's progress message."""
    with run_supervisor(root) as host:
        pid = start_service(host)
        expected = (
            "reading 3 of 9 tables"
            if method == "notify"
            else "no newline received on file descriptor 3"
        )
        host.until(
            "the reason is shown",
            lambda: f"not ready yet: {expected}" in host.service_status("web")["because"],
        )
        get_data_path(host, "go").touch()
        row = host.until_state("web", "ready")
        assert (row["pid"], row["because"], row["restarts"]) == (
            pid,
            "the service reported that it is ready",
            0,
        )
        host.kill_supervisor()
        assert host.until_listed("web", "ready")["pid"] == pid
        # After a stop, the next process must send its own notification.
        assert host.send_command("stop", name="web")["state"] == "down"
        get_data_path(host, "go").unlink()
        host.send_command("start", name="web", wait_s=0)
        assert host.until_state("web", "starting")["pid"] != pid, (
            "the old process's notification must not apply to the new one"
        )


def test_notification_survives_supervisor_crash(root: Root, method: str) -> None:
    """The holder receives the notification and passes it to the new supervisor."""
    with run_supervisor(root) as host:
        pid = start_service(host)
        supervisor_pid = host.send_command("sup status")["pid"]
        subprocess.run(["kill", "-STOP", str(supervisor_pid)], check=True)  # Freeze the supervisor.
        get_data_path(host, "go").touch()
        host.until("the service has sent the notification", get_data_path(host, "notified").exists)
        host.kill_supervisor(supervisor_pid)
        row = host.until_listed("web", "ready")
        assert (row["pid"], row["restarts"]) == (pid, 0)
        assert host.recorded_events("web") == ["start"]


def test_notification_survives_holder_crash(root: Root, method: str) -> None:
    with run_supervisor(root) as host:
        pid = start_service(host)
        host.process.kill()
        host.process.wait()
        get_data_path(host, "go").touch()
        with run_supervisor(root) as new_host:
            row = new_host.until_listed("web", "ready")
            assert (row["pid"], row["restarts"]) == (pid, 0)
            assert new_host.recorded_events("web") == ["start"]


def test_service_that_never_notifies_is_restarted_at_deadline(root: Root, method: str) -> None:
    """The behaviour is the same as for a readiness probe that never passes."""
    toml = root.pkgs / WEB / "service.toml"
    toml.write_text(toml.read_text().replace("deadline_s = 60", "deadline_s = 0.5"))
    with run_supervisor(root) as host:
        host.load("t/web", wait_s=0)
        host.until(
            "the service has restarted", lambda: host.recorded_events("web").count("start") > 1
        )
        reasons = [line["because"] for line in host.service_status("web")["why"]]
        assert any("not ready within 0.5 s" in reason for reason in reasons)
        assert not any("the service reported that it is ready" in reason for reason in reasons)


@pytest.mark.skipif(shutil.which("systemd-notify") is None, reason="no systemd-notify")
def test_systemd_notify_command_is_supported(root: Root) -> None:
    """Older versions exit immediately, and newer ones wait for an acknowledgement (BARRIER=1)."""
    install_package(
        root,
        WEB,
        files={
            "service.toml": NOTIFY,
            "hooks/run": f"{HEAD}systemd-notify --ready --status=up\nexec sleep 1000\n",
        },
    )
    with run_supervisor(root) as host:
        assert host.load("t/web")["state"] == "ready"
