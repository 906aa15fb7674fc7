"""`stead plan test` with real processes: a service with a bind, failures, programs, and a package
without a service.
"""

from __future__ import annotations

import json
import socket
import sys
from collections.abc import Iterator
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from tests.support.fleet.demo_stages import Done, running_under, stead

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


class Bench:
    """Plans in a folder, and one root."""

    def __init__(self, home: Path) -> None:
        self.home, self.env = home, {"STEAD_ROOT": str(home / "root"), "STEAD_ORIGIN": "tale"}
        assert stead("origin", "key", "generate", "tale", env=self.env).code == 0

    def write(self, folder: str, **files: str) -> None:
        for name, text in files.items():
            path = self.home / folder / name.replace("__", "/").replace("_", ".")
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            path.chmod(0o755 if path.suffix == ".sh" else 0o644)

    def test(self, folder: str, *options: str) -> Done:
        return stead("plan", "test", folder, "--json", *options, env=self.env, cwd=self.home)


def outcomes(done: Done) -> dict[str, dict[str, str]]:
    return {
        suite["suite"]: {check["check"]: check["outcome"] for check in suite["checks"]}
        for suite in done.data["suites"]
    }


@pytest.fixture(scope="module")
def bench(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Bench]:
    bench = Bench(tmp_path_factory.mktemp("bench"))
    bench.write("site", plan_toml=WEB.format(name="site"), default_toml="port = 80\n")
    yield bench
    assert not running_under(bench.home)


def test_a_service_with_a_bind_is_built_started_checked_and_stopped(bench: Bench) -> None:
    """The package contains its root's path, so it is built for the temporary root; what it is bound
    to is another plan.
    """
    bench.write(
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
    done = bench.test("front", "--junit", "report.xml")
    assert done.code == 12, done.out + done.err
    assert outcomes(done) == {
        "default": {
            "service ready": "passed",
            "http /index.html": "passed",
            "http /nothing": "failed",
            "tcp {{cfg.port}}": "passed",
            "exec cat config/site.txt": "passed",
            "program smoke.sh": "failed",
        }
    }
    rows = {check["check"]: check for check in done.data["suites"][0]["checks"]}
    assert rows["http /nothing"]["expected"] == "status 200"
    assert rows["http /nothing"]["found"].startswith("status 404")
    assert rows["program smoke.sh"]["found"].startswith("exit_code 1\ntale/front/1.0/")
    assert ET.parse(bench.home / "report.xml").getroot()[0].get("failures") == "2"
    assert not running_under(bench.home)


def test_a_service_that_does_not_start_is_a_failed_check_with_its_reason(bench: Bench) -> None:
    """And a suite with another configuration runs all the same; a changed test builds nothing."""
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        bench.write(
            "site",
            tests__taken_checks_toml=f"[config]\nport = {port}\n",
            tests__checks_toml='[http]\n"/" = 200\n',
        )
        done = bench.test("site", "--wait=5")
    assert done.code == 12, done.out + done.err
    assert outcomes(done) == {
        "default": {"service ready": "passed", "http /": "passed"},
        "taken": {"service ready": "failed", "http /": "skipped"},
    }
    assert "building" in done.err
    (bench.home / "site/tests/taken.checks.toml").unlink()
    again = bench.test("site")
    assert (again.code, "building" in again.err) == (0, False), again.err


def test_a_fixed_address_can_be_given_and_the_services_kept(bench: Bench) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        bench.write(
            "client",
            plan_toml=WEB.format(name="client") + '[binds]\ndb = ["port"]\n',
            default_toml="port = 80\n",
            tests__checks_toml=f'[binds]\ndb = "127.0.0.1:{server.getsockname()[1]}"\n',
            config__db_txt="{{bind.db.first.cfg.port}}",
        )
        done = bench.test("client", "--keep")
        assert done.code == 0, done.out + done.err
        root = Path(done.data["kept"])
        with socket.create_connection(
            ("127.0.0.1", int((root / "svc/client/config/db.txt").read_text())), 10
        ) as through:
            server.settimeout(20)
            for _ in range(20):  # the relay's readiness probes come first
                peer, _ = server.accept()
                through.sendall(b"hello")
                peer.settimeout(0.5)
                with peer:
                    try:
                        if peer.recv(5) == b"hello":
                            break
                    except TimeoutError:
                        continue
            else:
                pytest.fail("the relay passes nothing on")
        assert stead("sup", "term", "--root", str(root), env=bench.env).code == 0


def test_a_package_without_a_service_is_checked_too(bench: Bench) -> None:
    bench.write(
        "tool",
        plan_toml=TOOL,
        tests__checks_toml=(
            '[exec]\ntool = "{{pkg.version}}"\n[file]\n"bin/tool" = { mode = "0755" }\n'
        ),
    )
    done = bench.test("tool")
    assert (done.code, outcomes(done)) == (
        0,
        {"default": {"exec tool": "passed", "file bin/tool": "passed"}},
    ), done.err


def test_a_missing_bind_is_named(bench: Bench) -> None:
    bench.write(
        "lonely",
        plan_toml=WEB.format(name="lonely") + '[binds]\ndb = ["port"]\n',
        default_toml="port = 80\n",
    )
    done = bench.test("lonely")
    assert done.code == 12
    assert "add db = " in json.dumps(done.data)
