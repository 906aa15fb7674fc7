"""A depot and several client machines, for testing signed channels and key revocation."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from click.testing import CliRunner

import stead
from depot import routes
from hart.keys.cache import KeyCache
from hart.target import host_target
from tests.support.depot.artifacts import KEY, SECOND_KEY, Artifact, artifact, ident
from tests.support.depot.running_depot import RunningDepot, running_depot

OLD_KEY, NEW_KEY = KEY, SECOND_KEY  # Two signing keys of acme; the second has the later revision.


class Computer:
    """A client machine with its own Stead root and key cache."""

    def __init__(self, root: Path, url: str, token: str = "") -> None:
        self.root, self.keys = root, KeyCache(root / "cache/keys")
        self.env = {
            "STEAD_ROOT": str(root),
            "STEAD_DEPOT_URL": url,
            "STEAD_TOKEN": token,
            "STEAD_CHANNEL": "",
        }

    async def run(self, command: str, *args: object, stdin: str | None = None) -> str:
        """Run `stead COMMAND` and return its output. Errors propagate as exceptions."""
        call = [command, list(map(str, args))]
        runner = CliRunner(env=self.env)
        result = await asyncio.to_thread(
            runner.invoke, stead.load(call[0]), call[1], input=stdin, catch_exceptions=False
        )
        assert result.exit_code == 0, result.output
        return result.output

    async def install_latest(self, channel: str = "stable") -> str:
        """Install acme/web from a channel and return the highest installed version."""
        await self.run(
            "pkg install",
            "acme/web",
            "--channel",
            channel,
            "--fetch-keys",
            "--ignore-local",
            "--json",
        )
        return max(path.name for path in (self.root / "pkgs/acme/web").iterdir())


class AcmeOrigin:
    """The origin `acme` in a running depot. `laptop` has its secret keys and the owner's token."""

    def __init__(self, folder: Path, depot: RunningDepot, token: str) -> None:
        self.folder, self.depot, self.token = folder, depot, token
        self.laptop = self.computer("laptop")
        for key in (OLD_KEY, NEW_KEY):
            self.laptop.keys.store_pair(key)

    def computer(self, name: str) -> Computer:
        return Computer(self.folder / name, self.depot.url, self.token if name == "laptop" else "")

    async def publish(
        self, version: str, *, name: str = "web", channel: str | None = "stable", **fields: object
    ) -> Artifact:
        package = artifact(
            self.folder / "w",
            ident(name, version),
            target=host_target(),
            relocatable=True,
            **fields,
        )  # type: ignore[arg-type]
        assert (await self.depot.upload(package, self.token)).status == 201
        if channel:
            await self.laptop.run("pkg promote", package.ident, channel)
        return package


@asynccontextmanager
async def run_acme_origin(tmp_path: Path) -> AsyncIterator[AcmeOrigin]:
    """Run a depot that has the origin `acme` and both of its public keys."""
    async with running_depot(tmp_path / "depot") as depot:
        token = await depot.create_acme_origin()
        text, revision = NEW_KEY.public.text(), NEW_KEY.key.revision
        assert (
            await depot.request(
                routes.KEY_UPLOAD, token=token, data=text, origin="acme", revision=revision
            )
        ).status == 201
        yield AcmeOrigin(tmp_path, depot, token)
