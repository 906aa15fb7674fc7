"""Test downgrading Stead during a zero-downtime update of a service.

Two instances of the service run during such an update, but the older Stead supports only one. The
downgrade must not kill the instance that is serving.
"""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from hart.ident import Ident
from hart.root import Root
from steadlib.linux import procfs
from tests.support.paths import PROJECT
from tests.support.ports import free_port
from tests.support.released.releases import STEAD, extract_release, write_python_wrapper
from tests.support.supervisor.overlap_clients import (
    LISTEN,
    count_listeners,
    generate_load,
    install_web_release,
    is_port_free,
)
from tests.support.supervisor.real_supervisor import RealSupervisor, run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

SINGLE_INSTANCE_RELEASE = "6e80becf"
OPTIONS = ("--own-user", "--no-mdns", "--http-disable")
# This patch makes the server bind a socket for every request, as a DNS lookup would.
BIND_SOCKET_PATCH = '    socket.create_server(("127.0.0.1", 0)).close()\n    status ='


@pytest.fixture(scope="module")
def old_python(tmp_path_factory: pytest.TempPathFactory) -> str:
    """Return the Python interpreter of the older release."""
    directory = tmp_path_factory.mktemp("code")
    return write_python_wrapper(
        extract_release(SINGLE_INSTANCE_RELEASE, directory), directory / "python"
    )


def start_blocked_update(host: RealSupervisor, port: int, listen: str) -> Path:
    """Start an update whose new instance blocks until the returned file is created."""
    package, unblock_file = (
        host.root.package(
            Ident.parse(install_web_release(host.root, 1, "two", port, listen=listen, slow=0))
        ),
        host.root.path / "goes-on",
    )
    for name, old, new in (
        ("hooks/run", "exec ", f"until test -e {unblock_file}; do sleep 0.1; done\nexec "),
        ("service.toml", "deadline_s = 8", "deadline_s = 300"),
        ("server.py", "    status =", BIND_SOCKET_PATCH),
    ):
        (package / name).write_text((package / name).read_text().replace(old, new))
    host.load("t/web", force=True, wait_s=0)
    host.until("two instances are running", (host.root.sup / "held" / "web._next.json").exists)
    return unblock_file


def switch_to(program: str, root: Root) -> subprocess.CompletedProcess[str]:
    """Switch the supervisor to another version with that version's `sup upgrade` command."""
    command = [program, *STEAD, "sup", "upgrade", f"--root={root.path}", f"--python={program}"]
    return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)


@pytest.mark.parametrize("listen", [LISTEN, ""], ids=["listen", "own-ports"])
def test_downgrade_during_an_update_fails_no_request(
    tmp_path: Path, old_python: str, listen: str
) -> None:
    """The downgrade is refused while the old instance serves, because it would stop that one.

    Once the new instance serves, the downgrade succeeds and stops the old instance. The old
    instance responds with "one", and the new one with "two".
    """
    root, port, current_python = (
        Root(tmp_path / "root"),
        free_port(),
        write_python_wrapper(PROJECT, tmp_path / "python"),
    )
    install_web_release(root, 0, "one", port, listen=listen, slow=0)
    with run_supervisor(root, *OPTIONS, stead=(current_python, *STEAD)) as host:
        old_pid = host.load("t/web")["pid"]
        with generate_load(port) as responses:
            unblock_file = start_blocked_update(host, port, listen)
            refused = switch_to(old_python, root)
            assert refused.returncode != 0
            assert "stead svc status web" in refused.stderr
            assert host.service_status("web")["pid"] == old_pid
            unblock_file.touch()
            host.until(
                "the new instance serves",
                lambda: responses["two"] and host.service_status("web")["pid"] != old_pid,
            )
            new_pid = host.service_status("web")["pid"]
            assert switch_to(old_python, root).returncode == 0
            host.until(
                "one instance is left",
                lambda: not procfs.is_alive(old_pid) and count_listeners(port) == 1,
            )
            before = responses["two"]
            host.until(
                "the new instance has served more requests", lambda: responses["two"] > before + 20
            )
        assert set(responses) <= {"one", "two"}, responses
        assert host.service_status("web")["pid"] == new_pid
        host.send_command("stop", name="web", wait_s=60)
        host.until("the port is released", lambda: is_port_free(port))


def test_older_version_adopts_the_serving_instance_after_a_crash(
    tmp_path: Path, old_python: str
) -> None:
    """The older version completes the update by stopping that instance and starting a new one."""
    root, port = Root(tmp_path / "root"), free_port()
    install_web_release(root, 0, "one", port, listen="", slow=0)
    with run_supervisor(root, *OPTIONS) as host:
        old_pid = host.load("t/web")["pid"]
        unblock_file = start_blocked_update(host, port, "")
        host.process.kill()
        host.process.wait()
        with run_supervisor(root, *OPTIONS, stead=(old_python, *STEAD)) as downgraded_host:
            downgraded_host.until(
                "the old instance has stopped",
                lambda: "web: stopping" in downgraded_host.log() and not procfs.is_alive(old_pid),
            )
            assert (
                f"process {old_pid} of t/web/1.0/20260101000000 was found running"
                in downgraded_host.log()
            )
            unblock_file.touch()
            assert downgraded_host.until_restarted("web", old_pid)["release"].startswith(
                "t/web/1.1/"
            )
            assert count_listeners(port) == 1
