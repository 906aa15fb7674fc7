"""The backup by cron and the restore of two servers, as docs/reference/depot-server.md has them:
with PostgreSQL and an object store.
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
from tests.support.depot.running_depot import parts, running_depot
from tests.support.depot.storage_fixtures import bucket_url, endpoint, postgres  # noqa: F401  fixtures
from tests.support.forked import STEAD
from tests.support.paths import PROJECT

pytestmark = pytest.mark.slow
PAGE = (PROJECT / "docs/reference/depot-server.md").read_text()
DATA, SAVED = "/var/lib/stead-depot", "/backup/depot"


def block(heading: str, containing: str) -> list[str]:
    """The lines of the code block with this text below a heading, without comments."""
    section = PAGE.partition(f"\n## {heading}\n")[2].partition("\n## ")[0]
    (code,) = (
        found
        for found in re.findall(r"^```\w*\n(.*?)^```$", section, re.MULTILINE | re.DOTALL)
        if containing in found
    )
    return [line.partition("  #")[0].strip() for line in code.splitlines()]


def run(line: str, env: dict[str, str], **paths: Path) -> str:
    """A documented command, with other directories, and no other variables."""
    words = [
        str(paths.get({DATA: "data", SAVED: "saved"}.get(word, ""), word))
        for word in shlex.split(line)
    ]
    done = subprocess.run(
        [STEAD, *words[1:], "--json"],
        env=env,
        capture_output=True,
        text=True,
        timeout=300,
        check=False,
    )
    assert done.returncode == 0, f"{line}\n{done.stdout}{done.stderr}"
    return done.stdout


def variables(lines: list[str], **values: str) -> dict[str, str]:
    """Those that the page names, with the values of this test."""
    named = re.findall(r"\b([A-Z][A-Z_]+)=", "\n".join(lines))
    assert set(named) == set(values)
    return {name: values[name] for name in named}


@pytest.fixture
def databases(postgres: Database) -> Iterator[list[str]]:  # noqa: F811
    names = [f"restored_{os.getpid()}_{number}" for number in range(2)]
    yield [postgres.place(name) for name in names]
    for name in names:
        postgres.remove(name)


def test_the_documented_backup_and_restore_work_for_two_servers(
    tmp_path: Path,
    databases: list[str],
    bucket_url: str,  # noqa: F811
) -> None:
    """Only the variables of the page are set. Both servers then have the package and the stored
    secret key.
    """
    lost, saved, servers = (
        tmp_path / "lost",
        tmp_path / "saved",
        [tmp_path / "one", tmp_path / "two"],
    )
    keys = {"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"}
    lost.mkdir()
    locations.save_locations(lost, StorageLocations(databases[0], bucket_url))
    made, owner = asyncio.run(fill(lost, tmp_path / "w"))

    cron = block("Backup", "0 3 * * *")
    command = cron.pop().partition("/opt/stead/bin/")[2]
    run(
        command,
        variables(cron, STEAD_DEPOT_CATALOG=databases[0], **keys),
        data=lost,
        saved=saved,
    )

    lines = [
        line
        for line in block("Restore", "createdb")
        if not line.startswith(("systemctl", "createdb"))
    ]
    *exports, restore = lines
    empty = bucket_url.replace("?", "/new?")
    env = variables(exports, STEAD_DEPOT_CATALOG=databases[1], STEAD_DEPOT_BLOBS=empty, **keys)
    for server in servers:
        found = json.loads(run(restore, env, data=server, saved=saved))
        assert (found["catalog"], found["packages"]) == (databases[1], empty.partition("?")[0])
    asyncio.run(check(servers, made.checksum, owner))


async def fill(data: Path, workspace: Path) -> tuple[object, str]:
    async with running_depot(data) as depot:
        owner, made = await depot.acme(), artifact(workspace)
        assert (await depot.upload(made, owner)).status == 201
        assert (await depot.ask(routes.KEY_GENERATE, token=owner, origin="acme")).status == 201
    return made, owner


async def check(servers: list[Path], checksum: str, owner: str) -> None:
    async with running_depot(servers[0]) as one, running_depot(servers[1]) as two:
        for depot in (one, two):
            assert (
                await depot.ask(routes.SECRET_KEY_LATEST, token=owner, origin="acme")
            ).status == 200
            got = await depot.ask(routes.DOWNLOAD, **parts(artifact(servers[0].parent / "w").ident))
            assert (got.status, got.headers[routes.X_CHECKSUM]) == (200, checksum)
