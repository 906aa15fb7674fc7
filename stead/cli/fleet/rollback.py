"""The `stead fleet rollback` command, which returns to a revision's file, releases and secrets.

The ring records each revision's commit, the hash of its file and its releases. The file's text
comes from Git, and the releases from the depot, so nothing is built. The hosts stay as they are.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import click
from msgspec.structs import replace

from hart.toml import loads
from stead import clones
from stead.apply.confirmation import has_terminal
from stead.apply.options import ApplyOptions
from stead.apply.outdated_checkout import Clone, hash_text
from stead.apply.packages.releases import BuildOptions
from stead.cli.fleet.applying import apply_anywhere
from stead.cli.fleet.routing import fetch_fleet_state
from stead.environments import PRODUCTION
from stead.files.destination import select_fleet
from stead.files.env_option import Selector, selector_option
from stead.files.fleet_file import FleetFile, parse_fleet_file
from stead.hosts.options import yes_option
from steadlib.cli import declare
from steadlib.cli.console import say
from steadlib.cli.options import json_option
from steadlib.errors import ConflictError, NotFoundError
from steadlib.files import read_text
from steadlib.limits import FACT_NAME_MAX, FLEET_WAIT_S, HOST_FILE_MAX
from supervisor.base import clock
from supervisor.fleet.core.status_types import FleetRevision
from supervisor.fleet.messages import FleetState


def list_earlier_secrets(history: Sequence[FleetRevision], target: FleetRevision) -> dict[str, int]:
    """Return the version that a revision had for each GROUP:KEY that a later one has changed."""
    versions: dict[str, int] = {}
    for item in reversed(history):
        if item.revision > target.revision:
            versions |= item.replaced_secrets
    return versions


def _list_other_secrets(
    history: Sequence[FleetRevision], target: FleetRevision, present: Mapping[str, int]
) -> dict[str, int]:
    """Return those of a revision's versions that differ from the present ones."""
    earlier = list_earlier_secrets(history, target)
    return {key: version for key, version in earlier.items() if version != present.get(key, 0)}


def choose_target(
    history: Sequence[FleetRevision], number: int | None, secret_versions: Mapping[str, int]
) -> FleetRevision:
    """Return the revision to return to. `history` starts with the oldest one.

    Without a number, that is the last good revision with another state, before the present commit
    first succeeded. A rollback repeats an earlier commit, so a second one goes back further instead
    of undoing the first. A revert is a new commit, which a rollback undoes like any other.
    """
    if number is not None:
        for revision in history:
            if revision.revision == number:
                return revision
        raise NotFoundError(f"revision {number}", "is not recorded", next="stead fleet releases")
    # A state is the hash of the file, the releases and the versions of the secrets. Without a hash,
    # each revision is unique.
    states = [
        (
            item.checkout.file_hash if item.checkout else item.revision,
            item.releases,
            _list_other_secrets(history, item, secret_versions),
        )
        for item in history
    ]
    commits = [item.checkout.commit if item.checkout else "" for item in history]
    good_indexes = [index for index, item in enumerate(history) if not item.has_failed]
    # With the history A, B, C, B (a rollback), the search starts at the first B, and finds A.
    first_index = len(history) - 1
    if first_index in good_indexes:
        first_index = next(
            index
            for index in good_indexes
            if states[index] == states[-1] and commits[index] == commits[-1]
        )
    for index in reversed(good_indexes):
        if index < first_index and states[index] != states[-1]:
            return history[index]
    raise ConflictError("the fleet", "has no earlier good revision", next="stead fleet releases")


def read_applied_text(path: Path, revision: FleetRevision) -> str:
    """Return the text that a revision's file had, from its commit or from the working tree."""
    if (checkout := revision.checkout) is not None:
        committed = clones.run_git(path.parent, "show", f"{checkout.commit}:./{path.name}")
        later = clones.read_versions(path.parent, path.name, since=checkout.committed_at)
        for text in (committed.text, read_text(path, limit=HOST_FILE_MAX), *later):
            if hash_text(text) == checkout.file_hash:
                return text.removeprefix("\ufeff")
    applied_at = clock.format_timestamp(revision.at)
    raise NotFoundError(
        f"the file of revision {revision.revision}",
        "is in no commit that this clone has",
        next="run git fetch; or return only the services to a time after "
        f"{applied_at}: stead rollout restore --to TIME",
    )


def with_hosts(document: Mapping[str, Any], fleet: FleetFile) -> dict[str, Any]:
    """Return an earlier document with the present hosts, whose roles may not have existed then."""
    hosts = {host: list(roles) for host, roles in fleet.hosts.items()}
    if fleet.environment == PRODUCTION:
        return _put_hosts(document, hosts)
    environments = dict(document.get("environments", {}))
    environments[fleet.environment] = _put_hosts(environments.get(fleet.environment, {}), hosts)
    return {**document, "environments": environments}


def _put_hosts(table: Mapping[str, Any], hosts: Mapping[str, list[str]]) -> dict[str, Any]:
    """Return a table with the present hosts in its [hosts].

    A host that the table lists keeps the roles that it had then. A newer host keeps those of its
    roles that the table knows. The roles of a host that has left stay where they are now.
    """
    earlier = table.get("hosts", {})
    known_roles = {"depot"}.union(table.get("role", {}), *earlier.values())
    vacated_roles = {role for host in earlier.keys() - hosts.keys() for role in earlier[host]}
    kept = {}
    for host, roles in hosts.items():
        staying = vacated_roles if host in earlier else known_roles
        staying_roles = [role for role in roles if role in staying]
        kept[host] = list(dict.fromkeys([*earlier.get(host, []), *staying_roles]))
    return {**table, "hosts": kept}


@declare.command("fleet rollback", "Return the fleet to an earlier revision", affects_others=True)
@click.argument("number", type=click.IntRange(min=1), required=False)
@click.option("--dry-run", is_flag=True, help="Show the plan without applying it.")
@selector_option
@yes_option
@json_option
def rollback(number: int | None, selector: str, *, dry_run: bool, yes: bool, as_json: bool) -> int:
    """Apply the file, releases and secrets of the revision that `stead releases` lists as NUMBER.

    Without NUMBER, return to the last good revision before the present one. Nothing is built, and
    the set of hosts, the data and your working tree stay as they are. The next `stead apply`
    deploys the working tree again, so revert the commit too. Beside fleet.toml, you can also run
    this command as `stead rollback`.
    """
    present = select_fleet(selector, has_raw_output=True)
    state = fetch_fleet_state(present)
    target = choose_target(state.history, number, state.declaration.secret_versions)
    fleet, options = prepare_return(present, Selector.parse(selector).file, state, target)
    can_prompt = has_terminal() and not as_json
    options = replace(options, dry_run=dry_run, yes=yes, can_prompt=can_prompt, as_json=as_json)
    return apply_anywhere(fleet, options)


def prepare_return(
    present: FleetFile, path: str, state: FleetState, target: FleetRevision
) -> tuple[FleetFile, ApplyOptions]:
    """Return the file and the options with which an apply returns to a revision."""
    text = read_applied_text(present.path, target)
    assert target.checkout is not None
    say(f"returning to revision {target.revision}, from commit {target.checkout}")
    document = with_hosts(loads(text, thing=present.source, limit=HOST_FILE_MAX), present)
    fleet = parse_fleet_file(document, path, present.environment)
    if fleet.name != present.name:
        raise ConflictError(f"revision {target.revision}", f"is for the ring {fleet.name!r}")
    user_name = clones.get_deployer_name(present.directory)[:FACT_NAME_MAX]
    options = ApplyOptions(
        root=None,
        dry_run=False,
        yes=False,
        can_prompt=False,
        as_json=False,
        wait_s=FLEET_WAIT_S,
        clone=Clone(present.path, replace(target.checkout, by=user_name)),
        builds=BuildOptions(pinned=target.releases),
        earlier_secrets=list_earlier_secrets(state.history, target),
        is_rollback=True,
    )
    return fleet, options
