"""Match the installed releases of a database server with a service's existing data.

Several services can share ORIGIN/postgresql or ORIGIN/redis, so the newest release may have another
major version or collation library than the one that wrote the data. The `init` hooks of these
packages refuse such data by the same rules.
"""

from __future__ import annotations

from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.root import Root
from hart.runtime.database_data import SERVER_NAMES, opens_data


def find_release_for_data(
    tree: InstalledTree, ident: Ident, service: str
) -> InstalledPackage | None:
    """Return the newest match that opens a service's data as it is, or else the newest match."""
    newest = tree.find(ident)
    if newest is None or ident.name not in SERVER_NAMES:
        return newest
    # Other packages with these names, such as Habitat's, have their own rules for upgrades.
    if not any(dependency.name.startswith("conda-") for dependency in newest.metadata.deps):
        return newest
    data_dir = tree.root.service(service) / "data"
    matches = (
        package
        for package in reversed(tree.list(ident))
        if opens_data(tree.root, package.ident, data_dir)
    )
    return next(matches, newest)


def is_refusing_data(root: Root, service: str, release: Ident, running: Ident) -> bool:
    """Return whether a release is known to refuse the data that the running one has opened."""
    if release.name not in SERVER_NAMES or not root.package(release).is_dir():
        return False
    data_dir = root.service(service) / "data"
    return opens_data(root, running, data_dir) and not opens_data(root, release, data_dir)
