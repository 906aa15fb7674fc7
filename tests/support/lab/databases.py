"""Helpers for a test project that stores data in files and in database servers.

The project is the sample application `greeter`. Its test data is a "note", a short text that is
stored in an uploaded file and in a table. POSTGRESQL, MARIADB and REDIS are shell commands that run
a database client on a host.
"""

from __future__ import annotations

import json
import re

from supervisor.base import clock
from tests.support.lab.backup_paths import locate_private_dir
from tests.support.lab.deployments import DOMAIN, FAST_ROLLOUT, kill_command, read_until
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop
from tests.support.waiting import DEADLINE_S, until

UPLOADS_DIR = "/hab/svc/greeter/data/uploads"
# `stead restore` prints these messages. Until the second, an interruption changes no data.
BEFORE_COMMIT = "plan for the project"
AFTER_COMMIT = "published revision"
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


def create_stateful_project(laptop: Laptop, *servers: str, has_files: bool = True) -> None:
    """Create a project whose application depends on the given database servers.

    The home page shows the file uploads/note and the variable MOOD. The application fails to start
    if the file uploads/poison exists.
    """
    laptop.create("greeter", f'{FAST_ROLLOUT}domains = ["{DOMAIN}"]\n')
    laptop.commit(
        "stead.toml",
        re.search("certificates = .*\n.*\n", (laptop.folder / "stead.toml").read_text())[0],
        'certificates = "none"\n',
    )
    laptop.commit(
        "habitat/plan.toml", "overlap = true", 'data = ["app/uploads/"]' if has_files else ""
    )
    laptop.commit(
        "server.pl", "$word $ENV{MOOD}", "@{[ `cat uploads/note 2>/dev/null` ]} $ENV{MOOD}"
    )
    laptop.commit("server.pl", "$| = 1;", '$| = 1; die "poisoned\\n" if -e "uploads/poison";')
    for server in servers:
        laptop.commit("habitat/default.toml", "[env]", f'[{server}]\npassword = ""\n[env]')
        laptop.commit(
            "habitat/config.schema.json", '"host":', f'"{server}": {{"type": "object"}}, "host":'
        )
        laptop.commit(
            "habitat/plan.toml",
            "exec perl",
            f"export {server.upper()}={{{{sh cfg.{server}.password}}}}\nexec perl",
        )
    laptop.commit(
        "habitat/plan.toml",
        "[exports]",
        "[binds]\n" + "".join(f'{server} = ["port"]\n' for server in servers) + "[exports]",
    )


def query(lab: Lab, host: str, sql: str) -> str:
    """Run SQL in the application's PostgreSQL database, and return the output and errors."""
    result = lab.run(host, f"{POSTGRESQL} psql -XAtq -v ON_ERROR_STOP=1 app", sql)
    return (result.stdout + result.stderr).strip()


def write_test_data(lab: Lab, host: str, note: str) -> None:
    """Store the same note in a file and in PostgreSQL."""
    lab.run_checked(host, f"cat > {UPLOADS_DIR}/note", note.encode())
    assert "ERROR" not in query(
        lab,
        host,
        "SET ROLE app; CREATE TABLE IF NOT EXISTS notes (text text); "
        f"INSERT INTO notes VALUES ('{note}')",
    )


def read_test_data(lab: Lab, host: str) -> str:
    """Return what the site shows, followed by the last note in the database."""
    return (
        f"{lab.get(host, DOMAIN, secure=False)} "
        f"{query(lab, host, 'SELECT text FROM notes').splitlines()[-1:]}"
    )


def await_test_data(lab: Lab, host: str, expected: str, within_s: float = DEADLINE_S) -> None:
    """Wait until `read_test_data` returns the expected text."""
    until(
        f"{host} serves {expected}",
        # The page is checked first, because a query costs much more CPU time.
        lambda: (
            expected.startswith(f"{lab.get(host, DOMAIN, secure=False)} ")
            and read_test_data(lab, host) == expected
        ),
        within_s=within_s,
        interval_s=1,
        details=lambda: read_test_data(lab, host),
    )


def await_archive(lab: Lab, host: str) -> None:
    """Wait until a host has archived PostgreSQL's write-ahead log up to the current time."""
    now_s = clock.wall()

    def read_state() -> str:
        return lab.run(host, f"cat {locate_private_dir('postgresql')}/log.json").stdout or "{}"

    until(
        f"{host} archives the log",
        lambda: json.loads(read_state()).get("until", 0) > now_s,
        within_s=300,
        interval_s=2,
        details=read_state,
    )


def await_idle(lab: Lab, hosts: list[str]) -> None:
    """Wait until no host has a restore in progress or holds the project lock."""
    for host in hosts:
        busy_check = "ls /hab/projects/*/cutover.json || ! flock -n /hab/projects/.lock true"
        until(
            f"{host} is idle",
            lambda host=host, busy_check=busy_check: (
                lab.run(host, f"test -d /hab/projects && ({busy_check})").returncode == 1
            ),
            within_s=400,
            interval_s=1,
        )


def interrupt_restore(laptop: Laptop, host: str, message: str, *options: str) -> None:
    """Kill `stead restore` at a message, and wait until the host has committed or rolled back."""
    process = laptop.start("restore", "--yes", *options)
    try:
        read_until(process, message)
    finally:
        kill_command(process)
    await_idle(laptop.lab, [host])
