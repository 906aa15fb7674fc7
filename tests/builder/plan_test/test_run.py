"""Tests for `stead plan test`, which builds a plan, starts its service and runs its checks.

A bind is a named dependency on another service. Exit code 12 means that a check failed.
"""

from __future__ import annotations

import json
import socket
import sys
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from tests.support.fleet.demo_stages import CommandResult, find_processes_in, stead

pytestmark = pytest.mark.slow

WEB = """
exposes = ["http"]
[package]
name = "{name}"
version = "1.0"
[steps]
install = 'echo "built for $prefix" > "$out/index.html"'
[service]
run = "PYTHON -m http.server {{{{cfg.port}}}} --bind 127.0.0.1 --directory {{{{sh pkg.path}}}}"
[service.ready]
http = "http://127.0.0.1:{{{{cfg.port}}}}/"
interval_s = 0.1
[exports]
http = "port"
""".replace("PYTHON", sys.executable)
TOOL = """
[package]
name = "tool"
version = "1.2"
[steps]
install = 'mkdir "$out/bin"; printf "#!/bin/sh\\necho tool 1.2\\n" > "$out/bin/tool"; chmod 755 "$out/bin/tool"'
"""  # noqa: E501


class PlanDirectory:
    """A directory of plans that share one Stead root directory."""

    def __init__(self, home: Path) -> None:
        self.home, self.env = home, {"STEAD_ROOT": str(home / "root"), "STEAD_ORIGIN": "tale"}
        assert stead("origin", "key", "generate", "tale", env=self.env).code == 0

    def write(self, plan_name: str, **files: str) -> None:
        for name, text in files.items():
            path = self.home / plan_name / name.replace("__", "/").replace("_", ".")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            path.chmod(0o755 if path.suffix == ".sh" else 0o644)

    def test(self, plan_name: str, *options: str) -> CommandResult:
        return stead("plan", "test", plan_name, "--json", *options, env=self.env, cwd=self.home)


def get_outcomes(result: CommandResult) -> dict[str, dict[str, str]]:
    return {
        suite["suite"]: {check["check"]: check["outcome"] for check in suite["checks"]}
        for suite in result.data["suites"]
    }


@pytest.fixture(scope="module")
def plans(tmp_path_factory: pytest.TempPathFactory) -> Iterator[PlanDirectory]:
    plans = PlanDirectory(tmp_path_factory.mktemp("bench"))
    plans.write("site", plan_toml=WEB.format(name="site"), default_toml="port = 80\n")
    yield plans
    assert not find_processes_in(plans.home)


def test_a_service_with_a_bind_is_built_started_checked_and_stopped(plans: PlanDirectory) -> None:
    """The package embeds its own path, so it must be built for the temporary root."""
    plans.write(
        "front",
        plan_toml=WEB.format(name="front") + '[binds]\nsite = ["http"]\n',
        default_toml="port = 80\n",
        config__site_txt="{{bind.site.first.sys.ip}}:{{bind.site.first.cfg.http}}",
        tests__checks_toml="""
[http]
"/index.html" = "built for"
"/nothing" = 200
[tcp]
"{{cfg.port}}" = "127.0.0.1"
[exec]
'cat config/site.txt' = { output = { matches = "^127.0.0.1:[0-9]{4,5}$" } }
[binds]
site = "../site"
""",
        tests__smoke_sh=(
            '#!/bin/sh\nstead --version >/dev/null || exit 7\necho "$1 $TEST_SUITE $CFG_PORT"\n'
            'test "$CFG_PORT" = 80\n'
        ),
    )
    result = plans.test("front", "--junit", "report.xml")
    assert result.code == 12, result.out + result.err
    assert get_outcomes(result) == {
        "default": {
            "service ready": "passed",
            "http /index.html": "passed",
            "http /nothing": "failed",
            "tcp {{cfg.port}}": "passed",
            "exec cat config/site.txt": "passed",
            # The script expects port 80, but the test run assigns a free port.
            "program smoke.sh": "failed",
        }
    }
    rows = {check["check"]: check for check in result.data["suites"][0]["checks"]}
    assert rows["http /nothing"]["expected"] == "status 200"
    assert rows["http /nothing"]["found"].startswith("status 404")
    assert rows["program smoke.sh"]["found"].startswith("exit_code 1\ntale/front/1.0/")
    assert ET.parse(plans.home / "report.xml").getroot()[0].get("failures") == "2"
    assert not find_processes_in(plans.home)


def test_startup_failure_fails_only_its_own_suite(plans: PlanDirectory) -> None:
    """A change to the tests alone does not trigger a rebuild."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        plans.write(
            "site",
            tests__taken_checks_toml=f"[config]\nport = {port}\n",
            tests__checks_toml='[http]\n"/" = 200\n',
        )
        result = plans.test("site", "--wait=5")
    assert result.code == 12, result.out + result.err
    assert get_outcomes(result) == {
        "default": {"service ready": "passed", "http /": "passed"},
        "taken": {"service ready": "failed", "http /": "skipped"},
    }
    assert "building" in result.err
    # Without the failing suite, the command succeeds and reuses the build.
    (plans.home / "site/tests/taken.checks.toml").unlink()
    rerun = plans.test("site")
    assert (rerun.code, "building" in rerun.err) == (0, False), rerun.err


def test_bind_to_fixed_address_is_relayed_and_keep_leaves_services_running(
    plans: PlanDirectory,
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        plans.write(
            "client",
            plan_toml=WEB.format(name="client") + '[binds]\ndb = ["port"]\n',
            default_toml="port = 80\n",
            tests__checks_toml=f'[binds]\ndb = "127.0.0.1:{server.getsockname()[1]}"\n',
            config__db_txt="{{bind.db.first.cfg.port}}",
        )
        result = plans.test("client", "--keep")
        assert result.code == 0, result.out + result.err
        root = Path(result.data["kept"])
        with socket.create_connection(
            ("127.0.0.1", int((root / "svc/client/config/db.txt").read_text())), 10
        ) as client:
            server.settimeout(20)
            for _ in range(20):  # the relay's readiness probes come first
                peer, _ = server.accept()
                client.sendall(b"hello")
                peer.settimeout(0.5)
                with peer:
                    try:
                        if peer.recv(5) == b"hello":
                            break
                    except TimeoutError:
                        continue
            else:
                pytest.fail("the relay did not forward any data")
        assert stead("sup", "term", "--root", str(root), env=plans.env).code == 0


def test_a_package_without_a_service_is_checked_too(plans: PlanDirectory) -> None:
    plans.write(
        "tool",
        plan_toml=TOOL,
        tests__checks_toml=(
            '[exec]\ntool = "{{pkg.version}}"\n[file]\n"bin/tool" = { mode = "0755" }\n'
        ),
    )
    result = plans.test("tool")
    assert (result.code, get_outcomes(result)) == (
        0,
        {"default": {"exec tool": "passed", "file bin/tool": "passed"}},
    ), result.err


def test_missing_bind_is_reported(plans: PlanDirectory) -> None:
    plans.write(
        "lonely",
        plan_toml=WEB.format(name="lonely") + '[binds]\ndb = ["port"]\n',
        default_toml="port = 80\n",
    )
    result = plans.test("lonely")
    assert result.code == 12
    assert "add db = " in json.dumps(result.data)
