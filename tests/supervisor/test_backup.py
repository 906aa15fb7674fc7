"""Tests for restoring a lost host with `stead export --output` and `stead apply`.

The export contains everything except the services' data.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_command import stead
from tests.support.supervisor.real_supervisor import (
    DEFAULT_TOML,
    config_template,
    install_package,
    run_supervisor,
)

pytestmark = pytest.mark.slow

OLD, NEW, JOB = (
    "t/web/1.0/20260101000000",
    "t/web/1.1/20260102000000",
    "t/report/1.0/20260101000000",
)
BINARY = bytes(range(256))


def install_releases(root: Root, *idents: str) -> None:
    """Install the given releases of the sample service, with a `password` setting."""
    files = {
        "default.toml": DEFAULT_TOML + 'password = ""\n',
        "config/service.json": config_template(', "password": {{toJson cfg.password}}'),
    }
    for ident in idents:
        install_package(root, ident, files=files)


def run(root: Root, *arguments: str, stdin: str = "", code: int = 0) -> str:
    """Run a `stead` command, check its exit code, and return stdout and stderr."""
    result = stead(root, *arguments, stdin=stdin)
    assert result.returncode == code, f"{arguments}: {result.stderr}"
    return result.stdout + result.stderr


def test_export_restores_lost_host_on_empty_root(tmp_path: Path) -> None:
    """Releases, configuration, secrets, files, jobs, user.toml, keys and tokens are restored.

    A second apply changes nothing.
    """
    old_root, new_root, file = (
        Root(tmp_path / "lost"),
        Root(tmp_path / "new"),
        tmp_path / "host.toml",
    )
    install_releases(old_root, OLD, JOB)
    run(old_root, "ring", "key", "generate", "fleet")
    user_config = old_root.user_config("web-b")
    user_config.parent.mkdir(parents=True)
    user_config.write_text('# of this host\nword = "mine"\n')
    (tmp_path / "photo.png").write_bytes(BINARY)
    ring_options = (
        "--ring=fleet",
        "--hostname=lost",
        "--listen-gossip=127.0.0.1:0",
        "--sys-ip-address=127.0.0.1",
        "--no-mdns",
    )
    # Create every kind of state on the old host.
    with run_supervisor(old_root, *ring_options) as host:
        run(
            old_root,
            "config",
            "apply",
            "--secret",
            "web.default",
            "password",
            "--for",
            "lost",
            stdin="hunter2",
        )
        run(old_root, "config", "apply", "later.default", stdin='word = "before its service"\n')
        run(old_root, "file", "upload", "web.default", str(tmp_path / "photo.png"))
        run(old_root, "sup", "token", "create", "--name", "ann", "--role", "operate")
        run(old_root, "rollout", "freeze", "-m", "audit")
        run(old_root, "svc", "load", "t/web", "--wait", "30")
        install_releases(old_root, NEW)
        run(
            old_root,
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
        run(old_root, "svc", "load", "t/report", "--cron", "0 3 * * *", "--time-zone", "UTC")
        # An export to stdout names the sensitive items that it omits. An export to a file has them.
        redacted_export = run(old_root, "export")
        assert "hunter2" not in redacted_export
        for omitted in (
            "secret: web.default/password",
            "file: web.default/photo.png",
            "user.toml: web-b",
            "key: fleet-",
            "ring/operators",
        ):
            assert omitted in redacted_export, redacted_export
        run(old_root, "export", "--output", str(file))
        assert file.stat().st_mode & 0o777 == 0o600
        tokens = host.send_command("sup token list")
        dry_run = run(old_root, "apply", str(file), "--dry-run")
        assert "nothing to do" in dry_run, dry_run
    install_releases(new_root, OLD, NEW, JOB)
    # Without a supervisor, apply restores the keys and then exits with 7 (unavailable).
    without_supervisor = run(new_root, "apply", str(file), "--yes", code=7)
    assert "+ restore key fleet-" in without_supervisor
    assert "stead sup run --ring fleet" in without_supervisor
    # With a supervisor, apply restores everything else.
    with run_supervisor(new_root, *ring_options) as host:
        output = run(new_root, "apply", str(file), "--yes", "--wait", "60")
        assert "hunter2" not in output
        rows = {row["service"]: row for row in host.send_command("status")}
        assert {name: (row["state"], row["release"]) for name, row in rows.items()} == {
            "web": ("ready", OLD),
            "web-b": ("ready", NEW),
            "report": ("scheduled", None),
        }
        assert (
            json.loads((new_root.service("web") / "config/service.json").read_text())["password"]
            == "hunter2"
        )
        assert (new_root.service("web") / "files/photo.png").read_bytes() == BINARY
        assert host.recorded_events("web-b") == ["start mine"]
        assert new_root.user_config("web-b").read_text() == user_config.read_text()
        assert host.send_command("sup token list") == tokens
        assert "audit" in json.dumps(host.send_command("deploy status"))
        assert (
            "before its service" in host.send_command("present")["config"]["later.default"]["text"]
        )
        assert "nothing to do" in run(new_root, "apply", str(file), "--dry-run")
