"""Apply a fleet file that lists a supervisor of the last release without fleet files."""

import os
import subprocess

import pytest

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from tests.support.ports import free_port
from tests.support.released import releases
from tests.support.supervisor.real_supervisor import STEAD, install_package, run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]
FILE = """
hosts = { current = ["web"], outdated = ["web"] }
service.web = { ident = "t/web", roles = ["web"] }
config."web.default".word = "good"
secret.login = { keys = ["web.default:password"], generate = true }
"""


def run(host, line, code):
    env = {**os.environ, "STEAD_ROOT": str(host.root.path)}
    result = subprocess.run(
        [*STEAD, *line.split()], env=env, input=FILE, capture_output=True, text=True, check=False
    )
    assert result.returncode == code, result.stdout + result.stderr
    return result.stdout + result.stderr


def test_an_old_member_is_named_until_it_is_upgraded(tmp_path):
    sources = releases.extract_release("9d43c1ec", tmp_path)
    old_program = (releases.write_python_wrapper(sources, tmp_path / "python"), *releases.STEAD)
    ports = {"current": free_port(), "outdated": free_port()}
    key = generate_ring_key("prod", "20260101000000")
    for name in ports:
        KeyCache.choose(Root(tmp_path / name), {}).store(key)
        install_package(Root(tmp_path / name), "t/web/1/20260101000000")

    def start(name, program):
        options = ["--own-user", "--no-mdns", f"--hostname={name}"]
        options += [
            f"--listen-gossip=127.0.0.1:{ports[name]}",
            f"--peer=127.0.0.1:{ports['current']}",
        ]
        return run_supervisor(Root(tmp_path / name), *options, stead=program)

    with start("current", STEAD) as current:
        with start("outdated", old_program) as old:
            current.until("both have joined", lambda: "outdated" in run(current, "ring members", 0))
            run(old, "apply - --yes", 6)
            assert "outdated" in run(current, "apply - --yes", 7).rpartition("error:")[2]
            assert current.service_status("web")["ready"]
            assert "outdated" in run(current, "apply - --dry-run", 12)
            assert "outdated" in run(current, "fleet status --check", 12)
        with start("outdated", STEAD) as upgraded:
            current.until(
                "the upgrade is known",
                lambda: all(
                    host["is_supported"] for host in current.send_command("fleet state")["hosts"]
                ),
            )
            run(current, "apply -", 0)
            assert upgraded.service_status("web")["ready"]
            run(current, "apply - --dry-run", 0)
