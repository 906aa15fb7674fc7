"""The commands of the fleet tutorial, and helpers that run its three-tier example on test hosts."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

from tests.support.guides import read_blocks
from tests.support.paths import PROJECT
from tests.support.tutorials import FLEET_TUTORIAL, parse_shell_blocks

TEXT = FLEET_TUTORIAL.read_text()
COPY, START, HTTPS_ORDER, BACKUP, INSPECT, CHANGE, REVERT, DOWN = (
    commands for commands, _ in parse_shell_blocks(TEXT)
)
EDITED_TABLES = read_blocks("tutorials/fleet.md", "toml")["Describe the fleet"]
STAGING = read_blocks("guides/staging.md", "sh")["Promote from staging to production"]
WORKFLOW = read_blocks("guides/ci.md", "sh")["Use GitHub Actions"]
# The unedited example has no domain, and publishes the port of nginx.
ORDER = "curl --fail -X PUT http://app1.example.org:8080/orders/1\n"
PSQL = (
    "cd /; runuser -u hab-postgresql -- stead pkg exec ORIGIN/postgresql "
    "psql -h /hab/svc/postgresql/data/pgdata -U postgres shop -Atc"
)


def confirming(commands):
    """Return commands that accept what a user at a terminal would, such as local backups."""
    return commands.replace("stead apply", "stead apply --yes")


def follow(laptop, commands, host=""):
    """Run a block of the manual, with `host` for the host that it names and without `pkg build`.

    Return the error output, which has the warnings.
    """
    commands = re.sub(r"app\d\.example\.org", host, commands)
    commands = re.sub(r"(?m)^stead (pkg build|origin key generate) .*", "", commands)
    commands = commands.replace("curl ", f"{shlex.join(laptop.lab.nsenter)} curl --noproxy '*' ")
    commands = commands.replace("~/", f"{laptop.home}/").replace("--purge", "--purge --yes")
    path = f"{Path(sys.executable).parent}:{laptop.env['PATH']}"
    env = laptop.env | {"PATH": path}
    argv = ["sh", "-exc", commands]
    result = subprocess.run(
        argv,
        cwd=laptop.folder,
        env=env,
        stdin=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stderr
    return result.stderr


def list_hosts(laptop, roles):
    """Commit a new [hosts] table."""
    (old,) = re.findall(r"\[hosts\]\n(?:.+\n)+", (laptop.folder / "fleet.toml").read_text())
    lines = "".join(f'"{host}" = {held}\n' for host, held in roles.items())
    laptop.commit("fleet.toml", old, f"[hosts]\n{lines}")


def run_sql(lab, host, statement, origin="acme"):
    return lab.run(host, f"{PSQL.replace('ORIGIN', origin)} '{statement}'").stdout.split()


def copy_example(ann):
    ann.folder = ann.home / "shop"
    ann.folder.mkdir(parents=True)
    (ann.home / "stead").symlink_to(PROJECT)
    follow(ann, COPY)
