"""An image reaches its servers by their Compose names, with the login that its plan declares."""

from pathlib import Path

import pytest

from steadlib.errors import ConfigError, ConflictError
from tests.support.lab.deployments import DOMAIN
from tests.support.lab.image_project import create_project
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, format_host_options
from tests.support.packages.oci_archive import file, host_programs

PSQL = str(max(Path("/usr/lib/postgresql").glob("*/bin/psql"), default=""))
pytestmark = [
    pytest.mark.slow,
    pytest.mark.network,
    pytest.mark.timeout(1400),
    pytest.mark.skipif(not PSQL, reason="psql not found on PATH"),
]
PLAN = """
[package]
name = "greeter"
version = "1"
[exports]
port = "port"
exposes = ["port"]
[image]
archive = "image.tar"
init = true
hosts = { db = "postgresql", cache = "redis:6380" }
[connections]
URL = "postgresql://postgres:{postgresql.password}@db:5432/shop-prod"
"""
DEFAULTS = """
port = 8080
host = "0.0.0.0"
postgresql = { account = "postgres", database = "shop-prod", password = "" }
redis = { password = "", literal_password = "" }
[env]
"""
VISIT = f"""
{PSQL} -qAt $URL -c 'CREATE TABLE IF NOT EXISTS visits ()' \
  -c 'INSERT INTO visits DEFAULT VALUES' -c 'SELECT count(*) FROM visits'
exec 3<>/dev/tcp/cache/6380; echo INCR visits >&3; read -r reply <&3; echo $reply
! getent hosts unknown
"""


def test_compose_names_work_on_two_hosts_and_after_a_restore(ann: Laptop, lab: Lab) -> None:
    def visit(host: str) -> list[str]:
        return ann.run("run", f"--host={host}", "bash", "/visit").stdout.split()

    def list_usage_results(code: int = 0) -> list[str]:
        checks = ann.json("status", code=code)["checks"]
        return [check["result"] for check in checks if check["subject"] == "database usage"]

    first, second = hosts = lab.boot(2, with_disk=True)
    create_project(ann, "", *host_programs(PSQL), file("visit", VISIT.encode()))
    (ann.folder / "habitat").mkdir()
    (ann.folder / "habitat/plan.toml").write_text(PLAN)
    (ann.folder / "habitat/default.toml").write_text(DEFAULTS)
    ann.commit()
    lab.point_dns(DOMAIN, *hosts)
    ann.stead("up", *format_host_options(hosts), f"--domain={DOMAIN}")
    assert list_usage_results() == ["unverified", "unverified"]
    ann.stead("run", "bash", "-c", r"printf 'SQLite format 3\0%496s' >/app/stray")
    assert list_usage_results(code=12) == ["failed"]
    ann.stead("run", "rm", "/app/stray")

    ann.stead("set", "URL=db", code=ConfigError.exit_code)
    assert ann.json("set", "--from=-", stdin="URL=db\n")["changed"] == []
    assert visit(first) == ["1", ":1"]
    assert visit(second) == ["2", ":2"]
    assert list_usage_results() == []
    # Redis has no password, so only the firewall keeps other users out.
    intruder = "setpriv --reuid=65534 timeout 3 bash -c ': </dev/tcp/127.0.0.1/6379' || echo closed"
    assert "closed" in lab.run(first, intruder).stdout

    ann.stead("backup", f"--copy-to={ann.home / 'copy'}")
    lab.power_off(first)
    lab.point_dns(DOMAIN, second)
    ann.stead("restore", f"--host={second}", f"--from={ann.home / 'copy'}", "--yes")
    assert visit(second) == ["3", ":3"]
    dump = str(ann.home / "dump")
    ann.stead("database", "dump", "--server=postgresql", dump)
    assert visit(second) == ["4", ":4"]
    ann.stead("database", "import", dump, "--yes")
    assert visit(second) == ["4", ":5"]

    ann.commit("habitat/default.toml", "shop-prod", "empty")
    ann.stead("up", code=ConflictError.exit_code)
