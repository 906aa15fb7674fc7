"""Run the depot's backup and restore commands from docs/reference/depot-server.md.

The depot stores its data in PostgreSQL and an object store, and is restored onto two servers.
"""

from __future__ import annotations

import asyncio
import json
import os
import re
import shlex
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from depot import routes
from depot.server.storage import locations
from depot.server.storage.locations import StorageLocations
from tests.support.depot.artifacts import artifact
from tests.support.depot.postgres import Database
from tests.support.depot.running_depot import ident_params, running_depot
from tests.support.depot.storage_fixtures import bucket_url, endpoint, postgres  # noqa: F401  fixtures
from tests.support.forked import STEAD
from tests.support.paths import PROJECT

pytestmark = pytest.mark.slow
PAGE = (PROJECT / "docs/reference/depot-server.md").read_text()
DOCUMENTED_DATA_DIR, DOCUMENTED_BACKUP_DIR = "/var/lib/stead-depot", "/backup/depot"


def read_code_block(heading: str, containing: str) -> list[str]:
    """Return the lines, without comments, of the section's code block that contains a text."""
    section = PAGE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    (code,) = (
        candidate
        for candidate in re.findall(r"^```\w*\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)
        if containing in candidate
    )
    return [line.partition("  #")[0].strip() for line in code.splitlines()]


def run(line: str, env: dict[str, str], **paths: Path) -> str:
    """Run a documented command with the test's directories and only the variables in `env`."""
    words = [
        str(
            paths.get(
                {DOCUMENTED_DATA_DIR: "data", DOCUMENTED_BACKUP_DIR: "saved"}.get(word, ""), word
            )
        )
        for word in shlex.split(line)
    ]
    result = subprocess.run(
        [STEAD, *words[1:], "--json"],
        env=env,
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert result.returncode == 0, f"{line}\n{result.stdout}{result.stderr}"
    return result.stdout


def build_environment(lines: list[str], **values: str) -> dict[str, str]:
    """Return `values` after checking that the documented lines set exactly these variables."""
    names = re.findall(r"\b([A-Z][A-Z_]+)=", "\n".join(lines))
    assert set(names) == set(values)
    return {name: values[name] for name in names}


@pytest.fixture
def databases(postgres: Database) -> Iterator[list[str]]:  # noqa: F811
    names = [f"restored_{os.getpid()}_{number}" for number in range(2)]
    yield [postgres.create_schema(name) for name in names]
    for name in names:
        postgres.remove(name)


def test_the_documented_backup_and_restore_work_for_two_servers(
    tmp_path: Path,
    databases: list[str],
    bucket_url: str,  # noqa: F811
) -> None:
    """The documented variables suffice to restore the package and the origin's secret key."""
    original_dir, backup_dir, servers = (
        tmp_path / "lost",
        tmp_path / "saved",
        [tmp_path / "one", tmp_path / "two"],
    )
    keys = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
    original_dir.mkdir()
    locations.save_locations(original_dir, StorageLocations(databases[0], bucket_url))
    package, owner_token = asyncio.run(populate_depot(original_dir, tmp_path / "w"))

    # Run the backup from the documented crontab, whose last line has the command.
    cron = read_code_block("Backup", "0 3 * * *")
    command = cron.pop().partition("/opt/stead/bin/")[2]
    run(
        command,
        build_environment(cron, STEAD_DEPOT_CATALOG=databases[0], **keys),
        data=original_dir,
        saved=backup_dir,
    )

    # Restore into an empty database and bucket, once on each server.
    lines = [
        line
        for line in read_code_block("Restore", "createdb")
        if not line.startswith(("systemctl", "createdb"))
    ]
    *exports, restore = lines
    empty_bucket_url = bucket_url.replace("?", "/new?")
    env = build_environment(
        exports, STEAD_DEPOT_CATALOG=databases[1], STEAD_DEPOT_BLOBS=empty_bucket_url, **keys
    )
    for server in servers:
        report = json.loads(run(restore, env, data=server, saved=backup_dir))
        assert (report["catalog"], report["packages"]) == (
            databases[1],
            empty_bucket_url.partition("?")[0],
        )
    asyncio.run(assert_restored(servers, package.checksum, owner_token))


async def populate_depot(data: Path, workspace: Path) -> tuple[object, str]:
    async with running_depot(data) as depot:
        owner_token, package = await depot.create_acme_origin(), artifact(workspace)
        assert (await depot.upload(package, owner_token)).status == 201
        assert (
            await depot.request(routes.KEY_GENERATE, token=owner_token, origin="acme")
        ).status == 201
    return package, owner_token


async def assert_restored(servers: list[Path], checksum: str, owner_token: str) -> None:
    async with running_depot(servers[0]) as one, running_depot(servers[1]) as two:
        for depot in (one, two):
            assert (
                await depot.request(routes.SECRET_KEY_LATEST, token=owner_token, origin="acme")
            ).status == 200
            response = await depot.request(
                routes.DOWNLOAD, **ident_params(artifact(servers[0].parent / "w").ident)
            )
            assert (response.status, response.headers[routes.X_CHECKSUM]) == (200, checksum)
