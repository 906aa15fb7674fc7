"""Decide whether a service's files differ only because Stead itself was upgraded.

Another version of Stead may render different files from the same release, configuration and
members. That alone must not restart a process.

A real change during the upgrade must still take effect, so an exiting supervisor records the inputs
of its rendered files. A supervisor that is killed records none. For that case, this module can
reproduce the files with the other version's `sys.version`.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from hashlib import blake2b
from typing import Final, Protocol

from steadlib.about import build
from steadlib.errors import InputError
from steadlib.version import VERSION
from supervisor.base.text import to_serializable
from supervisor.model.groups.census import Census, Sys
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.template_rendering.core.context import without_members
from supervisor.model.template_rendering.release import PreparedRelease, Rendering
from supervisor.model.template_rendering.templates import compute_file_digests

# The names of the inputs that can change the rendered files.
CONFIGURATION: Final = "configuration"
ADDRESS: Final = "address"
MEMBERS: Final = "members"
LEADER: Final = "leader"


class RenderedFiles(Protocol):
    """The fields of a service's record that describe its files (see storage/record.py).

    `applied` and `inputs` hold the digests of the files and of their inputs. `by` is the version of
    Stead that rendered them, `revision` is the configuration version, and `term` is the leader's
    lease token, or 0 if the service was not the leader.
    """

    @property
    def applied(self) -> Mapping[str, str]: ...
    @property
    def by(self) -> str: ...
    @property
    def inputs(self) -> Mapping[str, str]: ...
    @property
    def revision(self) -> int: ...
    @property
    def term(self) -> int: ...


def get_stead_version() -> str:
    return f"{VERSION} {build()}"


def find_differing_files(before: Mapping[str, str], after: Mapping[str, str]) -> list[str]:
    """Return the files that both versions render, but with different content."""
    return sorted(path for path, digest in after.items() if before.get(path, digest) != digest)


def find_differing_inputs(
    record: RenderedFiles, revision: int, term: int, inputs: Mapping[str, str]
) -> set[str]:
    """Return the inputs that may have changed since the recorded files were rendered.

    The files must have been rendered from the current release.
    """
    changed = {name for name, digest in record.inputs.items() if inputs.get(name, digest) != digest}
    if record.term != term:
        changed.add(LEADER)  # The process must be told that it has gained or lost leadership.
    if not record.inputs:  # The previous supervisor was killed.
        changed.add(MEMBERS)
        if record.revision != revision:
            changed.add(CONFIGURATION)
    return changed


def digest_inputs(
    spec: ServiceSpec, sys: Sys, census: Census, rendering: Rendering
) -> dict[str, str]:
    """Return digests of the inputs from which the files were rendered.

    Use only values that every future version will have, and never change their format.
    """
    groups = [str(spec.service_group), *(str(bind.group) for bind in spec.binds)]
    members = [
        [
            group,
            str(member.pkg),
            member.sys.ip,
            member.sys.hostname,
            to_serializable(member.exports),
            member.serving,
            int(member.host_health),
        ]
        for group in groups
        for member in census.members(group)
        if member.sys.member_id != sys.member_id
    ]
    leases = [census.leaders.get(group, ("", 0)) for group in groups]
    leaders = [leader_id for leader_id, _ in leases]
    values = {
        CONFIGURATION: to_serializable(rendering.context["cfg"]),
        ADDRESS: sys.ip,
        MEMBERS: [members, leaders],
    }
    return {
        name: blake2b(json.dumps(value, sort_keys=True).encode(), digest_size=8).hexdigest()
        for name, value in values.items()
    }


def is_caused_by_upgrade(
    record: RenderedFiles,
    revision: int,
    prepared: PreparedRelease,
    rendering: Rendering,
    inputs: Mapping[str, str],
) -> bool:
    """Return whether the files differ only because another version rendered them."""
    # First try to reproduce the recorded files exactly, and otherwise compare their inputs.
    version, _, _ = record.by.partition(" ")  # See `get_stead_version` for the format.
    reproduced = compute_version_digests(prepared, rendering, version)
    if not find_differing_files(record.applied, reproduced):
        return True
    differing = find_differing_inputs(record, revision, rendering.term, inputs)
    return not differing or (differing == {MEMBERS} and not depends_on_members(prepared, rendering))


def depends_on_members(prepared: PreparedRelease, rendering: Rendering) -> bool:
    """Return whether the rendered files depend on other members."""
    try:
        return prepared.templates.render(without_members(rendering.context)) != rendering.files
    except InputError:
        return True


def compute_version_digests(
    prepared: PreparedRelease, rendering: Rendering, version: str
) -> dict[str, str]:
    """Return the digests that the files would have with another value of `sys.version`."""
    context = {**rendering.context, "sys": {**rendering.context["sys"], "version": version}}
    files = prepared.templates.render(context, rendering.membership)
    return compute_file_digests(files, term=rendering.term)
