"""Tests for running two services from a package that writes data next to its code.

The package contains a symlink to the data directory of the service `notes`. A second service gets a
private bind mount (a view), so that the same symlink resolves to its own data.
"""

from __future__ import annotations

import re
import shutil
import signal
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from hart.root import Root
from hart.runtime.data_mount import DataMount, can_bind_mount
from hart.runtime.view import wrap_command
from steadlib.errors import ConflictError
from steadlib.linux.account import Account, can_switch_user
from steadlib.linux.program import ProgramResult, run_program
from tests.support.supervisor.real_supervisor import install_package, run_supervisor
from tests.support.supervisor.simulated_supervisor import simulated

PACKAGE = "t/notes/1.0/20260101000000"
RUN = """\
#!/bin/sh
cd {{sh pkg.path}}/app
mkdir -p {{sh pkg.svc_data_path}}/kept
echo {{sh svc.service}} $USER >>kept/names
exec sleep 1000
"""
NOTIFY_SCRIPT = """
import os, socket, time
open("/dev/stdout", "w").write("again\\n")
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", os.environ["NOTIFY_SOCKET"])
time.sleep(1000)
"""
DATA_SETTING = 'data = ["app/kept/"]\n'


def install_notes(root: Root, ident: str, **files: str) -> Path:
    """Install a package whose `app/kept` links to the data of `notes`, and return its path."""
    path = root.package(
        install_package(
            root, ident, files={name.replace("_", "/", 1): text for name, text in files.items()}
        )
    )
    (path / "app").mkdir()
    (path / "app/kept").symlink_to(root.service("notes") / "data/kept")
    return path


@pytest.mark.slow
def test_each_service_of_a_package_has_its_own_data(tmp_path: Path) -> None:
    """The private mount applies to hooks as well as to the main process."""
    root = Root(tmp_path / "root")
    path = install_notes(
        root, PACKAGE, hooks_run=RUN, hooks_init=RUN.replace("exec sleep 1000\n", "")
    )
    (path / "service.toml").write_text(DATA_SETTING)
    if not can_bind_mount(root.path):
        pytest.skip("this host allows no mounts")
    with run_supervisor(root, "--own-user") as host:
        for name in ("notes", "second"):
            host.load("t/notes", name=name)
        for name in ("notes", "second"):
            names_file = root.service(name) / "data/kept/names"
            host.until(
                f"{name} has written both lines",
                lambda names_file=names_file: (
                    names_file.is_file() and names_file.read_text().count("\n") > 1
                ),
            )
            assert {line.split()[0] for line in names_file.read_text().splitlines()} == {name}
            assert all(len(line.split()) == 2 for line in names_file.read_text().splitlines()), (
                "$USER must be set"
            )
            # The status field `data` would hold a warning about shared data.
            assert host.service_status(name)["data"] is None


@pytest.mark.slow
@pytest.mark.skipif(not can_switch_user(), reason="switching users requires root")
def test_second_service_can_notify_readiness_and_reopen_stdout() -> None:
    """The notify socket and the log pipe belong to the service's user.

    This holds even though the command starts as root in order to mount.
    """
    with TemporaryDirectory() as directory:
        root = Root(Path(directory))
        root.path.chmod(0o755)
        python = shutil.which("python3", path="/usr/bin:/bin") or sys.executable
        files = {
            "hooks_run": f"#!/bin/sh\nexec {python} -c '{NOTIFY_SCRIPT}'\n",
            "hooks_init": "#!/bin/sh\necho again >/dev/stdout\n",
        }
        path = install_notes(root, PACKAGE, **files)
        (path / "SVC_USER").write_text("nobody\n")
        (path / "SVC_GROUP").write_text("nogroup\n")
        (path / "service.toml").write_text(f"{DATA_SETTING}[ready]\nnotify = true\n")
        if not can_bind_mount(root.path):
            pytest.skip("this host allows no mounts")
        with run_supervisor(root) as host:
            for name in ("notes", "second"):
                host.load("t/notes", name=name)
                host.until_state(name, "ready")
                assert "again" in (root.service(name) / "logs/run.log").read_text()


def test_package_environment_is_not_applied_to_root_wrapper() -> None:
    """Otherwise a package could run code as root through LD_PRELOAD."""
    view, account = (
        DataMount(Path("/own"), Path("/shown")),
        Account(user="hab", group="hab", home="/", uid=7, gid=8, groups=(8, 9)),
    )
    command, starter, env = wrap_command(
        view, ["/run", "now"], account, {"LD_PRELOAD": "x.so", "PATH": "/bin"}
    )
    # The wrapper receives the mount's two paths, the UID, the GID, the groups and the command.
    assert command[-7:] == ["/own", "/shown", "7", "8", "8,9", "/run", "now"]
    # The wrapper starts without a user switch, and a prefix makes the variables harmless.
    assert starter.uid is None
    assert list(env) == ["STEAD_VIEW_LD_PRELOAD", "STEAD_VIEW_PATH"]


@pytest.mark.slow
def test_a_second_service_does_not_inherit_the_signals_that_python_ignores(tmp_path: Path) -> None:
    """With SIGPIPE ignored, commands in a shell pipeline report errors or never exit."""
    if not can_bind_mount(tmp_path):
        pytest.skip("this host allows no mounts")
    account = Account(user="", group="", home="")
    command, _, env = wrap_command(
        DataMount(tmp_path, tmp_path), ["/bin/cat", "/proc/self/status"], account, {}
    )
    status = run_program(command, environ=env, timeout_s=60).text
    ignored = int(re.search(r"^SigIgn:\s*(\w+)$", status, re.MULTILINE)[1], 16)  # type: ignore[index]
    # SigIgn is a bit mask in which bit N - 1 stands for signal N.
    assert not [number for number in (signal.SIGPIPE, signal.SIGXFSZ) if ignored >> number - 1 & 1]


def test_update_is_refused_if_it_would_hide_data_shared_with_another_service(
    tmp_path: Path,
) -> None:
    """An earlier release may have been using the other service's data.

    The update is also refused on hosts that do not allow mounts.
    """
    root = Root(tmp_path / "root")
    link = install_notes(root, PACKAGE) / "app/kept"
    # Hide the link during the load, so that `second` ends up sharing the data of `notes`.
    link.unlink()
    with simulated(root) as host:
        host.load("t/notes", name="second")
        link.symlink_to(root.service("notes") / "data/kept")
        # Release 1.1 declares the path as data, so a private mount would cover the shared files.
        service_toml = install_notes(root, "t/notes/1.1/20260101000000") / "service.toml"
        service_toml.write_text(f"{DATA_SETTING}{service_toml.read_text()}")
        host.load("t/notes", name="second", force=True, wait_s=0)
        host.until(
            "the update is refused",
            lambda: "data of service notes" in (host.service_status("second")["update"] or ""),
        )
        assert host.until_state("second", "ready")["release"] == PACKAGE


def test_second_service_is_refused_if_host_does_not_allow_mounts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("supervisor.service.data.foreign_data.can_bind_mount", lambda _: False)
    root = Root(tmp_path / "root")
    (install_notes(root, PACKAGE) / "service.toml").write_text(DATA_SETTING)
    with (
        simulated(root) as host,
        pytest.raises(ConflictError, match="if this host allowed user namespaces"),
    ):
        host.load("t/notes", name="second")


def test_failed_mount_check_is_not_cached(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The check may simply have timed out on a busy host."""
    # The first check times out and the second succeeds. The third call uses the cached success.
    results = [ProgramResult(code=None), ProgramResult(code=0)]
    monkeypatch.setattr("hart.runtime.view.run_program", lambda *_, **__: results.pop(0))
    assert [can_bind_mount(tmp_path) for _ in range(3)] == [False, True, True]
