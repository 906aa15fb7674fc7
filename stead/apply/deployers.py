"""List and remove the signing keys that an owner's declaration trusts.

A *deployer* is a user or a CI job whose key has signed a build that the declaration has recorded.
"""

from __future__ import annotations

from collections.abc import Sequence

from stead.apply.options import ApplyOptions
from stead.apply.outdated_checkout import find_clone
from stead.apply.packages.releases import BuildOptions
from stead.files.fleet_file import FleetFile
from stead.plan.build_records import get_key_name
from steadlib.cli.console import show_outcome, show_rows
from steadlib.limits import FLEET_WAIT_S
from supervisor.fleet.core.declaration import Declaration


def show_keys(declaration: Declaration, empty_message: str, *, as_json: bool) -> None:
    keys = sorted(map(get_key_name, declaration.origin_keys))
    rows = [{"person": declaration.deployers.get(key), "key": key} for key in keys]
    rows.sort(key=lambda row: row["person"] or "")
    show_rows(rows, ("person", "key"), as_json=as_json, empty_message=empty_message)


def build_removal_options(
    fleet: FleetFile, declaration: Declaration, keys: Sequence[str], *, yes: bool, can_prompt: bool
) -> ApplyOptions:
    """Return the options of an apply that keeps the running releases, and forgets the keys."""
    return ApplyOptions(
        root=None,
        dry_run=False,
        yes=yes,
        can_prompt=can_prompt,
        as_json=False,
        wait_s=FLEET_WAIT_S,
        clone=find_clone(str(fleet.path)),
        builds=BuildOptions(pinned=declaration.list_built_releases(), removed_keys=tuple(keys)),
    )


def show_removal(keys: Sequence[str], *, as_json: bool) -> None:
    outcome = f"the hosts no longer trust {', '.join(keys)}; next: revoke the user's SSH access"
    show_outcome({"removed": keys}, outcome, as_json=as_json)
