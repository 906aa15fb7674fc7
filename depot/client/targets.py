"""Find the targets for which a depot has a release."""

from __future__ import annotations

from depot.client.api import Depot
from hart.ident import Ident
from hart.target import Target, host_target
from steadlib.errors import InputError


async def find_targets(depot: Depot, release: Ident) -> list[str]:
    """Return the targets for which a release is published, starting with this host's."""
    own_target = host_target()
    targets = []
    for target in sorted(Target, key=lambda target: target != own_target):
        try:
            if await depot.package(release, target=str(target)) is not None:
                targets.append(str(target))
        except InputError as error:
            # A depot may reject the name of a target that it does not support.
            if error.data.get("status") not in (400, 422):
                raise
    return targets
