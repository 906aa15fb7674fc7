"""A real supervisor, a real holder, real services: the stories that a host must survive."""

from __future__ import annotations

import os
import pwd
import re
import shutil
import signal
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from hart.root import Root
from steadlib.errors import ConflictError, NotFoundError
from steadlib.linux.account import can_switch_user, get_current_account
from tests.support import forked
from tests.support.supervisor.real_supervisor import (
    DEFAULT,
    SERVICE_TOML,
    STEAD,
    lay_package,
    supervised,
)

pytestmark = pytest.mark.slow

WEB, WEB_2 = "t/web/1.0/20260101000000", "t/web/1.1/20260102000000"


@pytest.fixture
def root(tmp_path: Path) -> Root:
    return Root(tmp_path / "root")


def alive(pid: int) -> bool:
    """A process that has ended and that its reaper has not looked at yet is not alive."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


def test_a_service_is_loaded_ready_healthy_stopped_started_and_unloaded(root: Root) -> None:
    """Each command answers when the thing is done."""
    lay_package(
        root,
        WEB,
        files={"service.toml": SERVICE_TOML + "[health]\nexec = 'true'\ninterval_s = 0.2\n"},
    )
    with supervised(root) as host:
        row = host.load("t/web")
        assert (row["state"], row["ready"], row["release"]) == ("ready", True, WEB)
        host.until("it is healthy", lambda: host.row("web")["health"] == "healthy")
        with pytest.raises(ConflictError, match="is already loaded"):
            host.load("t/web")
        assert host.ask("stop", name="web")["state"] == "down"
        assert host.notes("web") == ["start first", "term"]
        assert host.ask("start", name="web")["state"] == "ready"
        host.ask("unload", name="web")
        host.until("it is forgotten", lambda: host.ask("status") == [])
        assert not (root.sup / "specs" / "web.spec").exists()
        with pytest.raises(NotFoundError):
            host.ask("stop", name="web")
        assert "hello from first" in (root.service("web") / "logs" / "run.log").read_text()
    assert host.process.returncode == 0


def test_a_crash_loop_says_how_often_and_what_the_service_said_last(root: Root) -> None:
    """At three in the morning the reason is in `svc status`, and no secret is."""
    run = "#!/bin/sh\necho token {{cfg.password}}; echo no route to the database >&2; exit 3\n"
    default = f'{DEFAULT}password = "hunter2-the-secret"\n'
    lay_package(
        root, WEB, files={"hooks/run": run, "default.toml": default, "config.schema.json": SCHEMA}
    )
    with supervised(root) as host:
        host.load("t/web", wait_s=0)
        host.until("it crash-loops", lambda: host.row("web")["state"] == "crash-looping")
        row = host.row("web")
        assert "exited with code 3, " in row["because"]
        assert row["last_lines"][-1] == "no route to the database"
        assert "no route to the database" in row["because"]
        assert row["last_lines"][-2].startswith("token ")
        told = forked.stead("why", "web", "--root", str(root.path)).stdout
        assert "no route to the database" in told
        assert "hunter2" not in f"{row}{told}{host.log()}"
        lines = forked.stead(
            "svc", "logs", "web", "--failed", "--root", str(root.path)
        ).stdout.splitlines()
        assert lines[0].endswith(f"# {WEB}: the process exited with code 3")
        assert [line.partition(" ")[2] for line in lines[1:]] == [
            "token hunter2-the-secret",
            "no route to the database",
        ]  # as run.log has it


def test_a_killed_supervisor_leaves_the_service_alone_and_finds_it_again(root: Root) -> None:
    """kill -9 of the supervisor: the same process, known again, still ready; and nothing starts
    twice.
    """
    lay_package(root, WEB)
    with supervised(root, stead=STEAD) as host:
        first = host.load("t/web")["pid"]
        os.kill(first, signal.SIGKILL)
        pid = host.until_again("web", first)["pid"]
        for _ in range(2):
            host.kill_supervisor()
            host.until_state("web", "ready")
            row = host.row("web")
            assert (row["pid"], row["restarts"]) == (pid, 1)
        assert "adopted running process" in str(host.row("web")["why"])
        assert host.notes("web") == ["start first", "start first"]
        host.ask("stop", name="web")
        assert not alive(pid)


def test_a_killed_holder_leaves_the_service_to_the_next_one(root: Root) -> None:
    """kill -9 of the holder: the service runs on, and the next `sup run` takes it over."""
    lay_package(root, WEB)
    with supervised(root, stead=STEAD) as host:
        pid = host.load("t/web")["pid"]
        host.process.kill()
        host.process.wait()
    assert alive(pid)
    with supervised(root, stead=STEAD) as host:
        host.until_listed("web", "ready")
        assert host.row("web")["pid"] == pid
        assert host.notes("web") == ["start first"]
    assert not alive(pid)


def test_a_stubborn_process_is_killed_and_post_stop_comes_after(root: Root) -> None:
    """post-stop runs when the process is really gone."""
    post_stop = (
        '#!/bin/sh\nkill -0 "$(cat {{pkg.svc_data_path}}/up)" 2>/dev/null && echo alive || echo '
        "gone\n"
    )
    lay_package(
        root, WEB, files={"hooks/post-stop": post_stop}, metafiles={"SHUTDOWN_TIMEOUT": "1\n"}
    )
    (root.path / "user/web/config").mkdir(parents=True)
    root.user_config("web").write_text("stubborn = true\n")
    with supervised(root) as host:
        pid = host.load("t/web")["pid"]
        row = host.ask("stop", name="web")
        assert row["state"] == "down"
        assert not alive(pid)
        assert "SIGKILL" in row["because"]
        assert (
            (root.service("web") / "logs" / "post-stop.log")
            .read_text()
            .splitlines()[0]
            .endswith("Z gone")
        )


def test_a_hook_that_hangs_is_killed_and_blocks_nobody(root: Root) -> None:
    """While one service's hook hangs, another one is loaded, and stopping kills the hook's whole
    group.
    """
    hang = "#!/bin/sh\nsleep 1000 &\necho $! > {{pkg.svc_data_path}}/sleeper\nwait\n"
    lay_package(root, WEB, files={"hooks/init": hang})
    lay_package(root, "t/api/1.0/20260101000000")
    with supervised(root) as host:
        assert host.load("t/web", wait_s=0)["state"] in ("waiting", "initializing")
        host.until("the hook runs", (root.service("web") / "data" / "sleeper").exists)
        assert host.load("t/api")["state"] == "ready"
        assert host.row("web")["state"] == "initializing"
        sleeper = int((root.service("web") / "data" / "sleeper").read_text())
        assert host.ask("stop", name="web")["state"] == "down"
        host.until("the hook's child is gone", lambda: not alive(sleeper))


SCHEMA = """{"type": "object", "properties": {
  "word": {"type": "string", "maxLength": 8}, "crash": {"type": "boolean"}, "stubborn": {"type": "boolean"},
  "python": {"type": "string"}, "password": {"type": "string", "secret": true}, "optional": {"type": "string"}}}"""  # noqa: E501


def test_services_inherit_no_secrets(root: Root) -> None:
    """Neither the process nor its hooks see the supervisor's environment."""
    lay_package(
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
    with supervised(root, env=secrets) as host:
        host.load("t/web")
        for name in ("init-env", "run-env"):
            seen = (root.service("web") / "data" / name).read_text()
            assert "canary" not in seen
            assert "LC_ALL=C" in seen


def test_term_stops_everything_consumers_first(root: Root) -> None:
    lay_package(root, WEB, metafiles={"BINDS": "redis=word\n"})
    lay_package(root, "t/redis/1.0/20260101000000", metafiles={"EXPORTS": "word=word\n"})
    with supervised(root) as host:
        pids = [
            host.load("t/redis")["pid"],
            host.load("t/web", binds=["redis:redis.default"])["pid"],
        ]
        assert host.ask("term") == {"stopped": ["redis", "web"]}
        assert host.process.wait(timeout=30) == 0
        assert not any(alive(pid) for pid in pids)
        log = host.log()
        assert log.index("web: down") < log.index("redis: stopping")
    with supervised(root) as host:  # the specs still say up
        host.until_state("web", "ready")


def test_the_service_is_run_as_its_user_when_that_is_possible() -> None:
    """With the capabilities: the package's user, and its directories are that user's. Without: our
    own user.
    """
    with TemporaryDirectory() as directory:
        root = Root(Path(directory))
        root.path.chmod(0o755)
        privileged = can_switch_user()
        user = "nobody" if privileged else "no-such-user"
        who = "#!/bin/sh\nid -un > {{pkg.svc_data_path}}/who\n"
        default = DEFAULT.replace(
            sys.executable, shutil.which("python3", path="/usr/bin:/bin") or sys.executable
        )
        files = {"hooks/init": who, "default.toml": default}
        lay_package(
            root,
            WEB,
            metafiles={"SVC_USER": user, "SVC_GROUP": "nogroup" if privileged else user},
            files=files,
        )
        with supervised(root) as host:
            host.load("t/web")
            expected = "nobody" if privileged else get_current_account().user
            assert (root.service("web") / "data" / "who").read_text().strip() == expected
            status = Path(f"/proc/{host.row('web')['pid']}/status").read_text()
            uid = int(re.search(r"^Uid:\s+(\d+)", status, re.MULTILINE)[1])  # type: ignore[index]
            assert pwd.getpwuid(uid).pw_name == expected
            assert (root.service("web") / "config").stat().st_uid == uid
