"""DESCRIBE ME."""

from __future__ import annotations

import json
import re

from supervisor.base import clock
from tests.support.lab.deployments import DOMAIN, QUICK
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop
from tests.support.waiting import until

DATA = "/hab/svc/greeter/data/uploads"
POSTGRESQL = (
    "stead svc exec --plain greeter-postgresql env -C data/pgdata PGHOST=/proc/self/cwd "
    "PGUSER=postgres"
)
MARIADB = (
    "stead svc exec --plain greeter-mariadb env -C data/tables {} --no-defaults "
    "--socket=mariadb.sock --user=$(stead svc exec --plain greeter-mariadb id -un </dev/null)"
)
REDIS = (
    """stead svc exec --plain greeter-redis sh -c 'REDISCLI_AUTH=$(cat config/password) exec """
    """redis-cli'"""
)


def create(ann: Laptop, *servers: str, has_files: bool = True) -> None:
    """Create an application that binds to servers. It shows a note, and does not start beside
    poison.
    """
    ann.create("greeter", f'{QUICK}domains = ["{DOMAIN}"]\n')
    ann.commit(
        "stead.toml",
        re.search("certificates = .*\n.*\n", (ann.folder / "stead.toml").read_text())[0],
        'certificates = "none"\n',
    )
    ann.commit(
        "habitat/plan.toml", "overlap = true", 'data = ["app/uploads/"]' if has_files else ""
    )
    ann.commit("server.pl", "$word $ENV{MOOD}", "@{[ `cat uploads/note 2>/dev/null` ]} $ENV{MOOD}")
    ann.commit("server.pl", "$| = 1;", '$| = 1; die "poisoned\\n" if -e "uploads/poison";')
    for server in servers:
        ann.commit("habitat/default.toml", "[env]", f'[{server}]\npassword = ""\n[env]')
        ann.commit(
            "habitat/config.schema.json", '"host":', f'"{server}": {{"type": "object"}}, "host":'
        )
        ann.commit(
            "habitat/plan.toml",
            "exec perl",
            f"export {server.upper()}={{{{sh cfg.{server}.password}}}}\nexec perl",
        )
    ann.commit(
        "habitat/plan.toml",
        "[exports]",
        "[binds]\n" + "".join(f'{server} = ["port"]\n' for server in servers) + "[exports]",
    )


def query(lab: Lab, host: str, sql: str) -> str:
    done = lab.run(host, f"{POSTGRESQL} psql -XAtq -v ON_ERROR_STOP=1 app", sql)
    return (done.stdout + done.stderr).strip()


def write(lab: Lab, host: str, note: str) -> None:
    """Store the same note in a file and in PostgreSQL."""
    lab.feed(host, f"cat > {DATA}/note", note.encode())
    assert "ERROR" not in query(
        lab,
        host,
        "SET ROLE app; CREATE TABLE IF NOT EXISTS notes (text text); "
        f"INSERT INTO notes VALUES ('{note}')",
    )


def read(lab: Lab, host: str) -> str:
    """Return what the site shows, followed by the last note in the database."""
    return (
        f"{lab.get(host, DOMAIN, secure=False)} "
        f"{query(lab, host, 'SELECT text FROM notes').splitlines()[-1:]}"
    )


def await_archive(lab: Lab, host: str) -> None:
    """Wait until a host's archive reaches the present."""
    now_s = clock.wall()

    def read_state() -> str:
        return lab.run(host, "cat /hab/projects/greeter/log.json").stdout or "{}"

    until(
        f"{host} archives the log",
        lambda: json.loads(read_state()).get("until", 0) > now_s,
        within_s=300,
        interval_s=2,
        details=read_state,
    )


def await_settled(lab: Lab, hosts: list[str]) -> None:
    for host in hosts:
        busy = "ls /hab/projects/*/cutover.json || ! flock -n /hab/projects/.lock true"
        until(
            f"{host} has settled",
            lambda host=host, busy=busy: (
                lab.run(host, f"test -d /hab/projects && ({busy})").returncode == 1
            ),
            within_s=400,
        )
