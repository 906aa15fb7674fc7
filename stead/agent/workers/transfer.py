"""The worker that installs packages and runs their install hooks, or uploads them to a depot.

A worker is a child process that runs one operation.
"""

import asyncio
import os
from pathlib import Path

from depot.client.api import Depot
from depot.client.install import install, install_file
from depot.client.install_hook import run_pending_hooks
from depot.client.upload import Publisher
from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from hart.target import host_target
from stead.agent.workers.process import serve
from stead.hosts.operations import InstallFiles, InstallRelease, UploadPackages
from steadlib.linux.account import can_switch_user


def open_root() -> tuple[InstalledTree, KeyCache]:
    """Open the installed packages and the keys in the root that the environment selects."""
    root = Root.choose(None, os.environ)
    return InstalledTree(root), KeyCache.choose(root, os.environ, None)


def open_depot(url: str, token: str) -> Depot:
    """Return a depot client that uses `token` or, if it is empty, a token from the environment."""
    variable = "HAB_AUTH_TOKEN" if not token and os.environ.get("HAB_AUTH_TOKEN") else "STEAD_TOKEN"
    return Depot(
        url,
        token=token or os.environ.get(variable),
        proxy=os.environ.get("STEAD_PROXY"),
        token_from=variable,
    )


def install_files(request: InstallFiles) -> None:
    tree, keys = open_root()
    depot = None  # The files are installed offline, without downloading dependencies.
    for path in request.paths:
        report = asyncio.run(install_file(depot, tree, keys, Path(path), target=host_target()))
        run_pending_hooks(report.package, tree, environ=os.environ, switch_user=can_switch_user())


def install_release(request: InstallRelease) -> None:
    tree, keys = open_root()
    ident = Ident.parse_full(request.ident)

    async def download() -> None:
        async with open_depot(request.url, request.token) as depot:
            # Backups include the archives.
            await install(
                depot, tree, keys, ident, channel="stable", target=host_target(), needs_archive=True
            )

    asyncio.run(download())
    run_pending_hooks(tree.get(ident), tree, environ=os.environ, switch_user=can_switch_user())


def upload_packages(request: UploadPackages) -> None:
    tree, keys = open_root()

    async def upload() -> None:
        async with open_depot(request.url, request.token) as depot:
            publisher = Publisher(
                depot, keys, [tree.root.artifacts], channel=None, force=False, watch=lambda _: None
            )
            for path in request.paths:
                await publisher.publish(Path(path))

    asyncio.run(upload())


if __name__ == "__main__":
    serve(install_files, install_release, upload_packages)
