"""Tests for `stead apply` and `stead export`, which manage a host's services as a TOML file.

Exit codes: 3 is invalid input, 7 is unavailable, 11 is a failed service, and 12 means that a dry
run found differences.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import DEFAULT_TOML, install_package
from tests.support.supervisor.simulated_supervisor import simulated

WEB, WEB_2, OTHER = (
    "t/web/1.0/20260101000000",
    "t/web/1.1/20260102000000",
    "t/other/1.0/20260101000000",
)
UNCONSTRAINED = {key: dict[str, object]() for key in ("crash", "stubborn", "python")}
SCHEMA = json.dumps(
    {
        "properties": {
            **UNCONSTRAINED,
            "word": {"type": "string", "maxLength": 9},
            "password": {"type": "string", "secret": True},
        }
    }
)
DOCUMENT = """
[service.web]
ident = "t/web"
[service.web-b]
ident = "t/web"
after = ["web"]
[config."web.default"]
word = "filed"
password = "hunter2"
"""


@pytest.fixture
def root(tmp_path: Path) -> Root:
    root = Root(tmp_path / "root")
    install_package(
        root,
        WEB,
        files={"config.schema.json": SCHEMA, "default.toml": DEFAULT_TOML + 'password = ""\n'},
    )
    install_package(root, OTHER)
    return root


def test_apply_converges_host_and_is_idempotent(root: Root, tmp_path: Path) -> None:
    """The service keeps its process through a second apply and an export round trip."""
    file = tmp_path / "host.toml"
    file.write_text(DOCUMENT)
    with simulated(root) as host:
        host.load("t/other")
        # A dry run lists the steps without performing them.
        dry_run = host.stead("apply", str(file), "--dry-run")
        assert dry_run.returncode == 12, dry_run.stderr
        assert (
            dry_run.stdout.splitlines()[0] == "~ configure web.default: no configuration is applied"
        )
        assert [line for line in dry_run.stdout.splitlines() if line.startswith("+")] == [
            "+ load web: is not loaded",
            "+ load web-b: is not loaded",
        ]
        assert "other is not in the file: unchanged" in dry_run.stderr
        assert [row["service"] for row in host.send_command("status")] == ["other"], (
            "a dry run must not load"
        )
        # The first apply configures and loads the services.
        result = host.stead("apply", str(file), "--wait", "30")
        assert result.returncode == 0, result.stderr
        assert "hunter2" not in result.stdout + result.stderr + dry_run.stdout
        assert {row["service"]: row["state"] for row in host.send_command("status")} == {
            "other": "ready",
            "web": "ready",
            "web-b": "ready",
        }
        assert host.recorded_events("web") == ["start filed"], "the first start must be configured"
        pid = host.service_status("web")["pid"]
        # A second apply does nothing, even though a newer release is installed.
        install_package(root, WEB_2)
        second_apply = host.stead("apply", str(file), "--wait", "30", "--json")
        assert (second_apply.returncode, json.loads(second_apply.stdout)["steps"]) == (0, [])
        # An export matches the host, and includes secrets only when it is written to a file.
        exported = host.stead("export")
        assert "hunter2" not in exported.stdout
        assert "omitted secrets" in exported.stderr
        file.write_text(exported.stdout)
        assert host.stead("apply", str(file), "--dry-run").returncode == 0
        assert host.stead("export", "--output", str(file)).returncode == 0
        assert file.stat().st_mode & 0o777 == 0o600
        assert "hunter2" in file.read_text()
        file.write_text(
            file.read_text().replace('ident = "t/web"\n', 'ident = "t/web"\nchannel = "dev"\n', 1)
        )
        changed = host.stead("apply", str(file))
        assert "channel differs; no restart is needed" in changed.stdout
        assert (
            host.service_status("web")["pid"],
            host.service_status("web")["release"],
            host.service_status("web")["channel"],
        ) == (
            pid,
            WEB,
            "dev",
        )
        # --prune unloads the services that the file does not list.
        pruned = host.stead(
            "apply",
            "-",
            "--prune",
            stdin='[service.web]\nident = "t/web"\ndesired_state = "down"\n',
        )
        assert pruned.returncode == 0, pruned.stderr
        host.until(
            "the other services are unloaded",
            lambda: [row["service"] for row in host.send_command("status")] == ["web"],
        )
        host.until_state("web", "down")


def test_file_is_validated_before_anything_is_changed(root: Root, tmp_path: Path) -> None:
    """An error in one service or configuration leaves the valid services untouched too."""
    file = tmp_path / "host.toml"
    with simulated(root) as host:
        for invalid_section, code, message in [
            (
                '[service.other]\nident = "t/other"\nbinds = ["db:pg.default"]\n',
                3,
                "has no bind db",
            ),
            ('[config."web.default"]\nword = "much too long"\n', 3, "word"),
            (
                '[service.other]\nident = "t/nowhere"\nbldr_url = "http://127.0.0.1:1"\n',
                7,
                "127.0.0.1",
            ),
        ]:
            file.write_text(f'[service.web]\nident = "t/web"\n{invalid_section}')
            result = host.stead("apply", str(file))
            assert result.returncode == code, result.stderr
            assert message in result.stderr
            assert host.send_command("status") == []
            # `present` returns the host's current services and configuration.
            assert host.send_command("present")["config"] == {}
        # The file still names the missing package, which a dry run does not try to download.
        missing = host.stead("apply", str(file), "--dry-run")
        assert (missing.returncode, "would be installed" in missing.stderr) == (12, True), (
            missing.stderr
        )


def test_dry_run_of_first_configuration_hides_secrets(
    root: Root,
) -> None:
    """The package's schema identifies secrets even before any configuration has been applied."""
    with simulated(root) as host:
        host.load("t/web")
        text = (
            '[service.web]\nident = "t/web"\n[config."web.default"]\nword = "new"\n'
            'password = "hunter2"\n'
        )
        output = host.stead("apply", "-", "--dry-run", stdin=text).stdout
        assert "new" in output
        assert "hunter2" not in output


def test_apply_fails_if_service_does_not_become_ready(root: Root) -> None:
    """The exit code matches that of `svc load`, and the applied changes are kept."""
    with simulated(root) as host:
        text = '[service.web]\nident = "t/web"\n[config."web.default"]\ncrash = true\n'
        assert host.stead("apply", "-", "--wait", "30", stdin=text).returncode == 11
        result = host.stead("apply", "-", "--wait", "30", stdin=text.replace("true", "false"))
        assert result.returncode == 0, result.stderr
        assert host.service_status("web")["state"] == "ready"
