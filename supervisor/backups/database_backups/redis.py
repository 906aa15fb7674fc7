"""Dump a Redis server, and verify a dump by loading it into a new server.

A dump is a directory with two files. `dump.rdb` is the Redis snapshot. `facts.json` records the
memory needed to load it and, if there were no writes during the snapshot, the number of keys in
each database.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Final

from steadlib.errors import ServiceError
from steadlib.limits import KIB, MIB
from supervisor.backups.programs import SERVER_WAIT_S, ProgramRunner
from supervisor.client.local_root import ROOT

SNAPSHOT_FILE: Final = "dump.rdb"
CLIENT_COMMAND: Final = ("timeout", "60", "redis-cli")
PID_FILE: Final = "redis.pid"  # It exists while the append-only file may be ahead of the snapshot.
POLL_S: Final = 0.2
# Redis refuses a snapshot while it writes another one or compacts its append-only file, and it may
# begin either of them at any time.
SNAPSHOT_ATTEMPTS: Final = 10
BUSY_FIELDS: Final = ("rdb_bgsave_in_progress", "aof_rewrite_in_progress")


def connect(runner: ProgramRunner) -> tuple[ProgramRunner, list[str]]:
    """Return a runner that has the server's password, and the address options for redis-cli."""
    config = ROOT.service(runner.service) / "config"
    # `cat` reads the files as the service's user, who owns them.
    settings = parse_pairs(runner.run("cat", f"{config}/redis.conf"), separator=" ")
    password = runner.run("cat", f"{config}/password").rstrip("\n")
    client_runner = (
        runner.with_directory(runner.directory, REDISCLI_AUTH=password) if password else runner
    )
    return client_runner, ["-h", settings["bind"].split()[0], "-p", settings["port"]]


def dump(runner: ProgramRunner, target: Path, skip: Collection[str] = ()) -> list[str]:
    """Have the running server write a snapshot, and copy it to `target`. `skip` is ignored."""
    client_runner, address = connect(runner)
    client = [*CLIENT_COMMAND, *address]
    has_started = start_snapshot(client_runner, client)
    info_before_copy = wait_until_idle(client_runner, client)
    if not has_started or info_before_copy.get("rdb_last_bgsave_status") != "ok":
        raise ServiceError(
            runner.service, "cannot write its snapshot", next=f"stead svc logs {runner.service}"
        )
    copy_last_snapshot(runner, target)
    info_after_copy = read_info(client_runner, client)
    is_unchanged = (
        info_after_copy["rdb_changes_since_last_save"] == "0"
        and info_after_copy["rdb_last_save_time"] == info_before_copy["rdb_last_save_time"]
    )
    facts = {
        "memory": int(info_after_copy["used_memory"]),
        "keys": count_permanent_keys(info_after_copy) if is_unchanged else {},
    }
    (target / "facts.json").write_text(json.dumps(facts))
    return []


def start_snapshot(runner: ProgramRunner, client: Sequence[str]) -> bool:
    """Start a snapshot, and return whether the server has accepted the command."""
    for _ in range(SNAPSHOT_ATTEMPTS):
        wait_until_idle(runner, client)
        if not runner.run(*client, "BGSAVE").startswith("ERR"):
            return True
    return False


def dump_offline(runner: ProgramRunner, target: Path) -> None:
    """Write all acknowledged writes to `target`, without the help of the server.

    The last snapshot has them, unless a *durable* server, which has an append-only file, still runs
    or has lost its power. Only such a server has a symlink as its SNAPSHOT_FILE.
    """
    if (
        not (runner.directory / PID_FILE).exists()
        or not (runner.directory / SNAPSHOT_FILE).is_symlink()
    ):
        copy_last_snapshot(runner, target)
        return
    service_dir = ROOT.service(runner.service)
    work_dir = f"{service_dir}/var/backup"
    try:
        runner.run("sh", f"{service_dir}/config/replay.sh", work_dir, timeout_s=SERVER_WAIT_S)
        runner.run("cat", f"{work_dir}/{SNAPSHOT_FILE}", target=target / SNAPSHOT_FILE)
    finally:
        runner.try_run("rm", "-rf", work_dir)


def copy_last_snapshot(runner: ProgramRunner, target: Path) -> None:
    """Copy the most recent snapshot, which is complete if the server has shut down."""
    if (runner.directory / SNAPSHOT_FILE).exists():
        runner.run("cat", SNAPSHOT_FILE, target=target / SNAPSHOT_FILE)


def parse_pairs(text: str, separator: str) -> dict[str, str]:
    """Split each line into a key and a value at the first separator."""
    partitions = (line.partition(separator) for line in text.splitlines())
    return {key: value for key, _, value in partitions}


def read_info(runner: ProgramRunner, client: Sequence[str]) -> dict[str, str]:
    return parse_pairs(runner.run(*client, "INFO"), ":")


def wait_until_idle(runner: ProgramRunner, client: Sequence[str]) -> dict[str, str]:
    while True:
        info = read_info(runner, client)
        if all(info.get(field) != "1" for field in BUSY_FIELDS):
            return info
        time.sleep(POLL_S)


def count_permanent_keys(info: Mapping[str, str]) -> dict[str, int]:
    """Return the number of non-expiring keys in each database."""
    counts: dict[str, int] = {}
    for name, value in info.items():  # An entry looks like `db0:keys=10,expires=2,…`.
        if not re.fullmatch(r"db\d+", name):
            continue
        if match := re.match(r"keys=(?P<keys>\d+),expires=(?P<expiring>\d+)", value):
            counts[name] = int(match["keys"]) - int(match["expiring"])
    return counts


def load(runner: ProgramRunner, source: Path, *, compare: bool) -> list[str]:
    """Load a dump into a new server in `runner.directory`, and return any differences from it."""
    if not (source / SNAPSHOT_FILE).exists():
        return []
    runner.run("sh", "-c", f"cat > {SNAPSHOT_FILE}", source=source / SNAPSHOT_FILE)
    facts_file = source / "facts.json"
    facts = json.loads(facts_file.read_text()) if facts_file.exists() else {}
    needed_bytes = facts.get("memory", 0)
    if needed_bytes > read_available_memory():
        message = (
            f"the snapshot could not be checked: a second Redis server needs {needed_bytes // MIB} "
            "MiB of free memory"
        )
        return [message]
    client = [*CLIENT_COMMAND, "-s", "check.sock"]
    command = [
        "redis-server",
        "--port",
        "0",
        "--unixsocket",
        "check.sock",
        "--save",
        "",
        "--appendonly",
        "no",
    ]
    with runner.serve(
        command, is_ready=lambda: runner.try_run(*client, "PING").text.strip() == "PONG"
    ):
        loaded = count_permanent_keys(read_info(runner, client))
    expected = facts.get("keys", {}) if compare else {}
    return [
        f"{name} has {loaded.get(name, 0)} keys instead of {count}"
        for name, count in expected.items()
        if loaded.get(name, 0) != count
    ]


def read_available_memory() -> int:
    fields = dict(line.split()[:2] for line in Path("/proc/meminfo").read_text().splitlines())
    return int(fields["MemAvailable:"]) * KIB
