"""Tests for `stead verify --checks`, which runs a package's checks.toml against its service.

The command changes nothing, hides secrets, and exits with 12 if a check fails.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.supervisor.real_supervisor import (
    DEFAULT_TOML,
    SERVICE_TOML,
    STEAD,
    RealSupervisor,
    config_template,
    install_package,
    run_supervisor,
)

CHECKS = """
[file]
"config/service.json" = '"word": "{{cfg.word}}"'
data = { type = "directory" }
[exec]
'echo "$USER {{sh cfg.password}}"' = "nothing like it"
"test -d data" = 0
[process]
"{{cfg.python}}" = { args = "service.py" }
"""
SCHEMA = json.dumps(
    {
        "type": "object",
        "additionalProperties": True,
        "properties": {"password": {"type": "string", "secret": True}},
    }
)


@pytest.fixture(scope="module")
def host(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RealSupervisor]:
    root = Root(tmp_path_factory.mktemp("checks"))
    files = {
        "checks.toml": CHECKS,
        "default.toml": f'{DEFAULT_TOML}password = "opensesame"\n',
        "config/service.json": config_template(),
    }
    health = (
        f'{SERVICE_TOML}[health]\nexec = "test ! -e data/sick"\ninterval_s = 0.1\nfailures = 1\n'
        "splay_s = 0\n"
    )
    for name, overrides in (("web", {}), ("bare", {"checks.toml": "", "service.toml": health})):
        install_package(
            root,
            f"t/{name}/1.0/20260101000000",
            files={**files, "config.schema.json": SCHEMA, **overrides},
        )
    with run_supervisor(root, "--verify-period", "0") as supervisor:  # Disable periodic repairs.
        yield supervisor


def verify(host: RealSupervisor, *arguments: str) -> tuple[int, dict[str, tuple[str, str]], str]:
    """Run `stead verify`, and return the exit code, the result of each check and the output."""
    result = subprocess.run(
        [*STEAD, "verify", "--root", str(host.root.path), "--json", *arguments],
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
    )
    rows = json.loads(result.stdout)["checks"] if result.stdout else []
    return (
        result.returncode,
        {row["check"]: (row["outcome"], row["found"]) for row in rows},
        result.stdout + result.stderr,
    )


@pytest.mark.slow
def test_the_checks_of_a_package_run_against_its_service(
    host: RealSupervisor, tmp_path: Path
) -> None:
    host.load("t/web")
    rendered = host.root.service("web") / "config" / "service.json"
    rendered.write_text(rendered.read_text() + " ")
    # One check prints the password and deliberately expects other output.
    code, results, text = verify(host, "web", "--checks")
    assert code == 12
    assert {name: outcome for name, (outcome, _) in results.items()} == {
        "service ready": "passed",
        "file config/service.json": "passed",
        "file data": "passed",
        """exec echo "$USER {{sh cfg.password}}\"""": "failed",
        "exec test -d data": "passed",
        "process {{cfg.python}}": "passed",
    }
    assert "opensesame" not in text
    assert rendered.read_text().endswith(" "), "--checks must not repair"

    # --checks-from replaces the package's checks.
    custom_checks = tmp_path / "own.toml"
    custom_checks.write_text('[exec]\n"pwd" = "{{pkg.svc_path}}"\n')
    assert verify(host, "web", "--checks-from", str(custom_checks))[:2] == (
        0,
        {"service ready": ("passed", ""), "exec pwd": ("passed", "")},
    )
    # Both entries are malformed, so the command exits with 3 (invalid input).
    custom_checks.write_text("[http]\nready = 200\n[port]\n80 = true\n")
    code, _, text = verify(host, "web", "--checks-from", str(custom_checks))
    assert code == 3
    assert "2 problems" in text

    # The checks of a stopped service are skipped.
    host.send_command("stop", name="web")
    code, results, _ = verify(host, "web", "--checks")
    assert code == 0
    assert {outcome for outcome, _ in results.values()} == {"skipped"}


@pytest.mark.slow
def test_package_without_checks_gets_only_readiness_check(host: RealSupervisor) -> None:
    host.load("t/bare")
    assert verify(host, "bare", "--checks")[:2] == (0, {"service ready": ("passed", "")})
    (host.root.service("bare") / "data" / "sick").touch()
    host.until(
        "the service is unhealthy", lambda: host.service_status("bare")["health"] == "unhealthy"
    )
    code, results, _ = verify(host, "bare", "--checks")
    assert (code, results["service ready"][0]) == (12, "failed")
