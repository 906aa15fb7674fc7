"""Two services of a package whose program writes beside its code."""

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
from tests.support.supervisor.real_supervisor import lay_package, supervised
from tests.support.supervisor.simulated_supervisor import simulated

PACKAGE = "t/notes/1.0/20260101000000"
RUN = """\
#!/bin/sh
cd {{sh pkg.path}}/app
mkdir -p {{sh pkg.svc_data_path}}/kept
echo {{sh svc.service}} $USER >>kept/names
exec sleep 1000
"""
SAYS_READY = """
import os, socket, time
open("/dev/stdout", "w").write("again\\n")
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(b"READY=1", os.environ["NOTIFY_SOCKET"])
time.sleep(1000)
"""
NAMES = 'data = ["app/kept/"]\n'


def lay(root: Root, ident: str, **files: str) -> Path:
    """A package whose link leads to the service with its name."""
    path = root.package(
        lay_package(
            root, ident, files={name.replace("_", "/", 1): text for name, text in files.items()}
        )
    )
    (path / "app").mkdir()
    (path / "app/kept").symlink_to(root.service("notes") / "data/kept")
    return path


@pytest.mark.slow
def test_each_service_of_a_package_has_its_own_data(tmp_path: Path) -> None:
    """Its hooks see it too."""
    root = Root(tmp_path / "root")
    path = lay(root, PACKAGE, hooks_run=RUN, hooks_init=RUN.replace("exec sleep 1000\n", ""))
    (path / "service.toml").write_text(NAMES)
    if not can_bind_mount(root.path):
        pytest.skip("this host allows no mounts")
    with supervised(root, "--own-user") as host:
        for name in ("notes", "second"):
            host.load("t/notes", name=name)
        for name in ("notes", "second"):
            kept = root.service(name) / "data/kept/names"
            host.until(
                f"{name} has written",
                lambda kept=kept: kept.is_file() and kept.read_text().count("\n") > 1,
            )
            assert {line.split()[0] for line in kept.read_text().splitlines()} == {name}
            assert all(len(line.split()) == 2 for line in kept.read_text().splitlines()), (
                "with its variables"
            )
            assert host.row(name)["data"] is None


@pytest.mark.slow
@pytest.mark.skipif(not can_switch_user(), reason="only root may become somebody else")
def test_a_second_service_may_report_that_it_is_ready_and_open_its_output_again() -> None:
    """Its command starts as root, which mounts. The notify socket and the log pipe belong to the
    service's user all the same.
    """
    with TemporaryDirectory() as directory:
        root = Root(Path(directory))
        root.path.chmod(0o755)
        python = shutil.which("python3", path="/usr/bin:/bin") or sys.executable
        files = {
            "hooks_run": f"#!/bin/sh\nexec {python} -c '{SAYS_READY}'\n",
            "hooks_init": "#!/bin/sh\necho again >/dev/stdout\n",
        }
        path = lay(root, PACKAGE, **files)
        (path / "SVC_USER").write_text("nobody\n")
        (path / "SVC_GROUP").write_text("nogroup\n")
        (path / "service.toml").write_text(f"{NAMES}[ready]\nnotify = true\n")
        if not can_bind_mount(root.path):
            pytest.skip("this host allows no mounts")
        with supervised(root) as host:
            for name in ("notes", "second"):
                host.load("t/notes", name=name)
                host.until_state(name, "ready")
                assert "again" in (root.service(name) / "logs/run.log").read_text()


def test_variables_of_a_package_do_not_reach_what_root_runs() -> None:
    """LD_PRELOAD would."""
    view, account = (
        DataMount(Path("/own"), Path("/shown")),
        Account(user="hab", group="hab", home="/", uid=7, gid=8, groups=(8, 9)),
    )
    command, starter, env = wrap_command(
        view, ["/run", "now"], account, {"LD_PRELOAD": "x.so", "PATH": "/bin"}
    )
    assert command[-7:] == ["/own", "/shown", "7", "8", "8,9", "/run", "now"]
    assert starter.uid is None
    assert list(env) == ["STEAD_VIEW_LD_PRELOAD", "STEAD_VIEW_PATH"]


@pytest.mark.slow
def test_a_second_service_does_not_inherit_the_signals_that_python_ignores(tmp_path: Path) -> None:
    """With SIGPIPE ignored, the programs of a pipe in a shell script report errors or never end."""
    if not can_bind_mount(tmp_path):
        pytest.skip("this host allows no mounts")
    account = Account(user="", group="", home="")
    command, _, env = wrap_command(
        DataMount(tmp_path, tmp_path), ["/bin/cat", "/proc/self/status"], account, {}
    )
    status = run_program(command, environ=env, timeout_s=60).text
    ignored = int(re.search(r"^SigIgn:\s*(\w+)$", status, re.MULTILINE)[1], 16)  # type: ignore[index]
    assert not [each for each in (signal.SIGPIPE, signal.SIGXFSZ) if ignored >> each - 1 & 1]


def test_a_service_that_has_used_the_data_of_another_one_does_not_lose_it(tmp_path: Path) -> None:
    """An earlier release may have been loaded so. Where this host allows no mounts, the new one is
    refused as well.
    """
    root = Root(tmp_path / "root")
    link = lay(root, PACKAGE) / "app/kept"
    link.unlink()
    with simulated(root) as host:
        host.load("t/notes", name="second")
        link.symlink_to(root.service("notes") / "data/kept")
        new = lay(root, "t/notes/1.1/20260101000000") / "service.toml"
        new.write_text(f"{NAMES}{new.read_text()}")
        host.load("t/notes", name="second", force=True, wait_s=0)
        host.until(
            "it is refused", lambda: "data of service notes" in (host.row("second")["update"] or "")
        )
        assert host.until_state("second", "ready")["release"] == PACKAGE


def test_a_host_without_mounts_refuses_the_second_service_and_says_why(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("supervisor.service.data.foreign_data.can_bind_mount", lambda _: False)
    root = Root(tmp_path / "root")
    (lay(root, PACKAGE) / "service.toml").write_text(NAMES)
    with (
        simulated(root) as host,
        pytest.raises(ConflictError, match="if this host allowed user namespaces"),
    ):
        host.load("t/notes", name="second")


def test_an_attempt_to_mount_that_fails_is_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It may have been too slow on a busy host."""
    answers = [ProgramResult(code=None), ProgramResult(code=0)]
    monkeypatch.setattr("hart.runtime.view.run_program", lambda *_, **__: answers.pop(0))
    assert [can_bind_mount(tmp_path) for _ in range(3)] == [False, True, True]
