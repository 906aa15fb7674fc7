"""`stead export --output` and `stead apply`: an empty host gets all that the lost one had, but for
its data.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_command import stead
from tests.support.supervisor.real_supervisor import DEFAULT, config, lay_package, supervised

pytestmark = pytest.mark.slow

OLD, NEW, JOB = (
    "t/web/1.0/20260101000000",
    "t/web/1.1/20260102000000",
    "t/report/1.0/20260101000000",
)
BINARY = bytes(range(256))


def lay(root: Root, *idents: str) -> None:
    """Packages, as a depot would deliver them."""
    files = {
        "default.toml": DEFAULT + 'password = ""\n',
        "config/service.json": config(', "password": {{toJson cfg.password}}'),
    }
    for ident in idents:
        lay_package(root, ident, files=files)


def run(root: Root, *arguments: str, stdin: str = "", code: int = 0) -> str:
    done = stead(root, *arguments, stdin=stdin)
    assert done.returncode == code, f"{arguments}: {done.stderr}"
    return done.stdout + done.stderr


def test_an_empty_host_gets_all_that_the_lost_one_had(tmp_path: Path) -> None:
    """Services on their releases, configuration, passwords, files, jobs, user.toml, keys and
    operators. A second apply changes nothing.
    """
    lost, new, file = Root(tmp_path / "lost"), Root(tmp_path / "new"), tmp_path / "host.toml"
    lay(lost, OLD, JOB)
    run(lost, "ring", "key", "generate", "fleet")
    own = lost.user_config("web-b")
    own.parent.mkdir(parents=True)
    own.write_text('# of this host\nword = "mine"\n')
    (tmp_path / "photo.png").write_bytes(BINARY)
    ring = (
        "--ring=fleet",
        "--hostname=lost",
        "--listen-gossip=127.0.0.1:0",
        "--sys-ip-address=127.0.0.1",
        "--no-mdns",
    )
    with supervised(lost, *ring) as host:
        run(
            lost,
            "config",
            "apply",
            "--secret",
            "web.default",
            "password",
            "--for",
            "lost",
            stdin="hunter2",
        )
        run(lost, "config", "apply", "later.default", stdin='word = "before its service"\n')
        run(lost, "file", "upload", "web.default", str(tmp_path / "photo.png"))
        run(lost, "sup", "token", "create", "--name", "ann", "--role", "operate")
        run(lost, "deploy", "freeze", "-m", "audit")
        run(lost, "svc", "load", "t/web", "--wait", "30")
        lay(lost, NEW)
        run(
            lost,
            "svc",
            "load",
            "t/web",
            "--name",
            "web-b",
            "--after",
            "web",
            "--limit",
            "pids=99",
            "--wait",
            "30",
        )
        run(lost, "svc", "load", "t/report", "--cron", "0 3 * * *", "--time-zone", "UTC")
        plain = run(lost, "export")
        assert "hunter2" not in plain
        for said in (
            "secret: web.default/password",
            "file: web.default/photo.png",
            "user.toml: web-b",
            "key: fleet-",
            "ring/operators",
        ):
            assert said in plain, plain
        run(lost, "export", "--output", str(file))
        assert file.stat().st_mode & 0o777 == 0o600
        tokens = host.ask("sup token list")
        again = run(lost, "apply", str(file), "--dry-run")
        assert "nothing to do" in again, again
    lay(new, OLD, NEW, JOB)
    without = run(new, "apply", str(file), "--yes", code=7)
    assert "+ restore key fleet-" in without
    assert "stead sup run --ring fleet" in without
    with supervised(new, *ring) as host:
        done = run(new, "apply", str(file), "--yes", "--wait", "60")
        assert "hunter2" not in done
        rows = {row["service"]: row for row in host.ask("status")}
        assert {name: (row["state"], row["release"]) for name, row in rows.items()} == {
            "web": ("ready", OLD),
            "web-b": ("ready", NEW),
            "report": ("scheduled", None),
        }
        assert (
            json.loads((new.service("web") / "config/service.json").read_text())["password"]
            == "hunter2"
        )
        assert (new.service("web") / "files/photo.png").read_bytes() == BINARY
        assert host.notes("web-b") == ["start mine"]
        assert new.user_config("web-b").read_text() == own.read_text()
        assert host.ask("sup token list") == tokens
        assert "audit" in json.dumps(host.ask("deploy status"))
        assert "before its service" in host.ask("present")["config"]["later.default"]["text"]
        assert "nothing to do" in run(new, "apply", str(file), "--dry-run")
