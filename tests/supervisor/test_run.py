"""End-to-end tests of the service lifecycle and of crash recovery, with real processes.

The holder (`host.process`) is the parent process of the supervisor and all services. The sample
service records its start as "start first" and SIGTERM as "term", which it ignores if `stubborn` is
set. A status explains the state in `because` and lists past decisions in `why`.
"""

from __future__ import annotations

import os
import pwd
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from hart.root import Root
from steadlib.errors import ConflictError, NotFoundError
from steadlib.linux.account import can_switch_user, get_current_account
from tests.support import forked
from tests.support.supervisor.real_supervisor import (
    DEFAULT_TOML,
    SERVICE_TOML,
    STEAD,
    install_package,
    run_supervisor,
)

pytestmark = pytest.mark.slow

WEB, WEB_2 = "t/web/1.0/20260101000000", "t/web/1.1/20260102000000"


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def is_alive(pid: int) -> bool:
    """Return whether the process exists and is not a zombie."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def test_service_lifecycle_from_load_to_unload(root: Root) -> None:
    """Each command returns only after its effect is complete."""
    install_package(
        root,
        WEB,
        files={"service.toml": SERVICE_TOML + "[health]\nexec = 'true'\ninterval_s = 0.2\n"},
    )
    with run_supervisor(root) as host:
        row = host.load("t/web")
        assert (row["state"], row["ready"], row["release"]) == ("ready", True, WEB)
        host.until(
            "the service is healthy", lambda: host.service_status("web")["health"] == "healthy"
        )
        with pytest.raises(ConflictError, match="is already loaded"):
            host.load("t/web")
        assert host.send_command("stop", name="web")["state"] == "down"
        assert host.recorded_events("web") == ["start first", "term"]
        assert host.send_command("start", name="web")["state"] == "ready"
        host.send_command("unload", name="web")
        host.until("the service is unloaded", lambda: host.send_command("status") == [])
        assert not (root.sup / "specs" / "web.spec").exists()
        with pytest.raises(NotFoundError):
            host.send_command("stop", name="web")
        assert "hello from first" in (root.service("web") / "logs" / "run.log").read_text()
    assert host.process.returncode == 0


def test_crash_loop_status_shows_last_output_without_secrets(root: Root) -> None:
    run = "#!/bin/sh\necho token {{cfg.password}}; echo no route to the database >&2; exit 3\n"
    default = f'{DEFAULT_TOML}password = "hunter2-the-secret"\n'
    install_package(
        root, WEB, files={"hooks/run": run, "default.toml": default, "config.schema.json": SCHEMA}
    )
    with run_supervisor(root) as host:
        host.load("t/web", wait_s=0)
        host.until(
            "the service is crash-looping",
            lambda: host.service_status("web")["state"] == "crash-looping",
        )
        row = host.service_status("web")
        assert "exited with code 3, " in row["because"]
        assert row["last_lines"][-1] == "no route to the database"
        assert "no route to the database" in row["because"]
        assert row["last_lines"][-2].startswith("token ")
        why_output = forked.stead("why", "web", "--root", str(root.path)).stdout
        assert "no route to the database" in why_output
        assert "hunter2" not in f"{row}{why_output}{host.log()}"
        lines = forked.stead(
            "svc", "logs", "web", "--failed", "--root", str(root.path)
        ).stdout.splitlines()
        assert lines[0].endswith(f"# {WEB}: the process exited with code 3")
        assert [line.partition(" ")[2] for line in lines[1:]] == [
            "token hunter2-the-secret",
            "no route to the database",
        ]  # Like run.log, this log is not redacted.


def test_service_survives_supervisor_crash_and_is_adopted(root: Root) -> None:
    install_package(root, WEB)
    with run_supervisor(root, stead=STEAD) as host:
        first_pid = host.load("t/web")["pid"]
        # Cause one restart, to check that the restart count survives too.
        os.kill(first_pid, signal.SIGKILL)
        pid = host.until_restarted("web", first_pid)["pid"]
        for _ in range(2):
            host.kill_supervisor()
            host.until_state("web", "ready")
            row = host.service_status("web")
            assert (row["pid"], row["restarts"]) == (pid, 1)
        assert "adopted running process" in str(host.service_status("web")["why"])
        assert host.recorded_events("web") == ["start first", "start first"]
        host.send_command("stop", name="web")
        assert not is_alive(pid)


def test_service_survives_holder_crash_and_is_adopted(root: Root) -> None:
    install_package(root, WEB)
    with run_supervisor(root, stead=STEAD) as host:
        pid = host.load("t/web")["pid"]
        host.process.kill()
        host.process.wait()
    assert is_alive(pid)
    with run_supervisor(root, stead=STEAD) as host:
        host.until_listed("web", "ready")
        assert host.service_status("web")["pid"] == pid
        assert host.recorded_events("web") == ["start first"]
    assert not is_alive(pid)


def test_process_ignoring_sigterm_is_killed_before_post_stop_hook(root: Root) -> None:
    post_stop = (
        '#!/bin/sh\nkill -0 "$(cat {{pkg.svc_data_path}}/up)" 2>/dev/null && echo alive || echo '
        "gone\n"
    )
    install_package(
        root, WEB, files={"hooks/post-stop": post_stop}, metafiles={"SHUTDOWN_TIMEOUT": "1\n"}
    )
    (root.path / "user/web/config").mkdir(parents=True)
    root.user_config("web").write_text("stubborn = true\n")
    with run_supervisor(root) as host:
        pid = host.load("t/web")["pid"]
        row = host.send_command("stop", name="web")
        assert row["state"] == "down"
        assert not is_alive(pid)
        assert "SIGKILL" in row["because"]
        assert (
            (root.service("web") / "logs" / "post-stop.log")
            .read_text()
            .splitlines()[0]
            .endswith("Z gone")  # "Z" ends the line's timestamp.
        )


def test_hanging_hook_blocks_no_other_service_and_is_killed_on_stop(root: Root) -> None:
    """The stop kills the hook's whole process group."""
    hanging_hook = "#!/bin/sh\nsleep 1000 &\necho $! > {{pkg.svc_data_path}}/sleeper\nwait\n"
    install_package(root, WEB, files={"hooks/init": hanging_hook})
    install_package(root, "t/api/1.0/20260101000000")
    with run_supervisor(root) as host:
        assert host.load("t/web", wait_s=0)["state"] in ("waiting", "initializing")
        host.until("the hook runs", (root.service("web") / "data" / "sleeper").exists)
        assert host.load("t/api")["state"] == "ready"
        assert host.service_status("web")["state"] == "initializing"
        sleeper_pid = int((root.service("web") / "data" / "sleeper").read_text())
        assert host.send_command("stop", name="web")["state"] == "down"
        host.until("the hook's child is gone", lambda: not is_alive(sleeper_pid))


SCHEMA = """{"type": "object", "properties": {
  "word": {"type": "string", "maxLength": 8}, "crash": {"type": "boolean"}, "stubborn": {"type": "boolean"},
  "python": {"type": "string"}, "password": {"type": "string", "secret": true}, "optional": {"type": "string"}}}"""  # noqa: E501


def test_only_the_supervisor_has_a_raised_cpu_priority(root: Root) -> None:
    record = "nice > {{pkg.svc_data_path}}"
    files = {
        "hooks/post-run": f"#!/bin/sh\n{record}/hook\n",
        "hooks/run": f"#!/bin/sh\n{record}/service\nexec sleep 1000\n",
        "service.toml": "",
    }
    install_package(root, WEB, files=files)
    permitted = int(subprocess.check_output(["nice", "-n-10", "nice"], stderr=subprocess.DEVNULL))
    with run_supervisor(root, stead=STEAD) as host:
        host.load("t/web")
        assert os.getpriority(os.PRIO_PROCESS, host.send_command("sup status")["pid"]) == permitted
        for name in ("hook", "service"):
            path = root.service("web") / "data" / name
            host.until(f"the {name} has run", path.read_text)
            assert path.read_text() == "0\n"


def test_services_inherit_no_secrets(root: Root) -> None:
    """Neither the process nor its hooks see the supervisor's environment."""
    install_package(
        root,
        WEB,
        files={
            "hooks/init": "#!/bin/sh\nenv > {{pkg.svc_data_path}}/init-env\n",
            "hooks/run": "#!/bin/sh\nenv > {{pkg.svc_data_path}}/run-env\nexec sleep 1000\n",
            "service.toml": "",
        },
    )
    secrets = {
        "STEAD_TOKEN": "canary-1",
        "HAB_AUTH_TOKEN": "canary-2",
        "AWS_SECRET_ACCESS_KEY": "canary-3",
        "LC_ALL": "C",
    }
    with run_supervisor(root, env=secrets) as host:
        host.load("t/web")
        for name in ("init-env", "run-env"):
            environment = (root.service("web") / "data" / name).read_text()
            assert "canary" not in environment
            assert "LC_ALL=C" in environment


def test_shutdown_stops_clients_before_their_dependencies(root: Root) -> None:
    install_package(root, WEB, metafiles={"BINDS": "redis=word\n"})
    install_package(root, "t/redis/1.0/20260101000000", metafiles={"EXPORTS": "word=word\n"})
    with run_supervisor(root) as host:
        pids = [
            host.load("t/redis")["pid"],
            host.load("t/web", binds=["redis:redis.default"])["pid"],
        ]
        assert host.send_command("term") == {"stopped": ["redis", "web"]}
        assert host.process.wait(timeout=30) == 0
        assert not any(is_alive(pid) for pid in pids)
        log = host.log()
        assert log.index("web: down") < log.index("redis: stopping")
    with run_supervisor(root) as host:  # A shutdown does not change the desired state.
        host.until_state("web", "ready")


def test_service_runs_as_package_user_if_supervisor_can_switch_users() -> None:
    """That user also owns the service's directories.

    Otherwise the supervisor's own user is used.
    """
    with TemporaryDirectory() as directory:
        root = Root(Path(directory))
        root.path.chmod(0o755)
        privileged = can_switch_user()
        user = "nobody" if privileged else "no-such-user"
        init_hook = "#!/bin/sh\nid -un > {{pkg.svc_data_path}}/who\n"
        default = DEFAULT_TOML.replace(
            sys.executable, shutil.which("python3", path="/usr/bin:/bin") or sys.executable
        )
        files = {"hooks/init": init_hook, "default.toml": default}
        install_package(
            root,
            WEB,
            metafiles={"SVC_USER": user, "SVC_GROUP": "nogroup" if privileged else user},
            files=files,
        )
        with run_supervisor(root) as host:
            host.load("t/web")
            expected = "nobody" if privileged else get_current_account().user
            assert (root.service("web") / "data" / "who").read_text().strip() == expected
            status = Path(f"/proc/{host.service_status('web')['pid']}/status").read_text()
            uid = int(re.search(r"^Uid:\s+(\d+)", status, re.MULTILINE)[1])  # type: ignore[index]
            assert pwd.getpwuid(uid).pw_name == expected
            assert (root.service("web") / "config").stat().st_uid == uid
