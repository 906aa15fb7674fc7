"""Decide whether a service's files differ only because Stead itself was upgraded.

Another version of Stead may render different files from the same release, configuration and
members. That alone must not restart a process.

A real change during the upgrade must still take effect, so an exiting supervisor records the inputs
of its rendered files. Older versions record only the release and the configuration version, and a
supervisor that is killed records no inputs either. For those cases, this module can reproduce the
files as the earlier version rendered them.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from hashlib import blake2b
from typing import Any, Final, Protocol

from hart.runtime.legacy_hooks import LEGACY_HOOKS
from steadlib.about import build
from steadlib.errors import InputError
from steadlib.version import VERSION
from supervisor.base.text import to_serializable
from supervisor.model.groups.census import Census, Sys
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.template_rendering.core.context import TemplateData, without_members
from supervisor.model.template_rendering.core.inputs import FIRST_STEAD_RELEASE
from supervisor.model.template_rendering.release import PreparedRelease, Rendering
from supervisor.model.template_rendering.templates import compute_file_digests, load_templates

# The names of the inputs that can change the rendered files.
CONFIGURATION: Final = "configuration"
ADDRESS: Final = "address"
MEMBERS: Final = "members"
LEADER: Final = "leader"
# The value of `sys.version` in the releases that do not record which version rendered the files.
FIRST_VERSION: Final = "0.1.0"
# The recorded versions whose files list only the members that serve.
VERSIONS_WITHOUT_MEMBERSHIP: Final = ("", FIRST_STEAD_RELEASE, FIRST_VERSION, "0.2.0")
# The fields that members have gained in template data, with the versions that lack them.
LACKING_VERSIONS: Final = {
    "removed": VERSIONS_WITHOUT_MEMBERSHIP,
    "lacks_data": (*VERSIONS_WITHOUT_MEMBERSHIP, "0.3.0", "0.4.0"),
}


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


def find_added_legacy_hooks(before: Mapping[str, str], after: Mapping[str, str]) -> list[str]:
    """Return the hooks that an earlier version may have ignored because of their old names."""
    paths = (f"hooks/{name}" for name in LEGACY_HOOKS.values())
    return [path for path in paths if path in after and path not in before]


def find_differing_inputs(
    record: RenderedFiles, revision: int, term: int, inputs: Mapping[str, str]
) -> set[str]:
    """Return the inputs that may have changed since the recorded files were rendered.

    The files must have been rendered from the current release.
    """
    changed = {name for name, digest in record.inputs.items() if inputs.get(name, digest) != digest}
    if record.by != FIRST_STEAD_RELEASE and record.term != term:
        changed.add(LEADER)  # The process must be told that it has gained or lost leadership.
    if not record.inputs:  # The previous supervisor was an older version or was killed.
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
    if record.by.partition(" ")[0] in VERSIONS_WITHOUT_MEMBERSHIP and has_other_members(
        prepared, rendering
    ):
        return False  # The process must learn of these members, or it would never use them.
    # First try to reproduce the recorded files exactly, and otherwise compare their inputs.
    rendered_by = record.by
    if rendered_by == FIRST_STEAD_RELEASE:
        reproduced = compute_first_release_digests(prepared, rendering.context)
    else:
        version, _, _ = rendered_by.partition(" ")  # See `get_stead_version` for the format.
        reproduced = compute_version_digests(prepared, rendering, version or FIRST_VERSION)
    if not find_differing_files(record.applied, reproduced):
        return True
    differing = find_differing_inputs(record, revision, rendering.term, inputs)
    return not differing or (differing == {MEMBERS} and not depends_on_members(prepared, rendering))


def has_other_members(prepared: PreparedRelease, rendering: Rendering) -> bool:
    """Return whether the files list other members than those that serve."""
    try:
        return prepared.templates.render(rendering.context) != rendering.files
    except InputError:
        return True


def depends_on_members(prepared: PreparedRelease, rendering: Rendering) -> bool:
    """Return whether the rendered files depend on other members."""
    try:
        return prepared.templates.render(without_members(rendering.context)) != rendering.files
    except InputError:
        return True


def replace_version(context: TemplateData, version: str) -> TemplateData:
    """Return the context as another version of Stead provides it."""
    if fields := {name for name, versions in LACKING_VERSIONS.items() if version in versions}:
        svc, bind = (omit_member_fields(context[key], fields) for key in ("svc", "bind"))
        context = {**context, "svc": svc, "bind": bind}
    return {**context, "sys": {**context["sys"], "version": version}}


def omit_member_fields(value: Any, fields: Collection[str]) -> Any:
    """Return template data without some fields of its members."""
    if isinstance(value, list | tuple):
        return [omit_member_fields(item, fields) for item in value]
    if not value or not isinstance(value, Mapping):
        return value
    if isinstance(value.get("member_id"), str):
        return {key: item for key, item in value.items() if key not in fields}
    return {key: omit_member_fields(item, fields) for key, item in value.items()}


def compute_version_digests(
    prepared: PreparedRelease, rendering: Rendering, version: str
) -> dict[str, str]:
    """Return the digests that the files would have with another value of `sys.version`."""
    membership = None if version in VERSIONS_WITHOUT_MEMBERSHIP else rendering.membership
    files = prepared.templates.render(replace_version(rendering.context, version), membership)
    return compute_file_digests(files, term=rendering.term)


def compute_first_release_digests(
    prepared: PreparedRelease, context: TemplateData
) -> dict[str, str]:
    """Return the digests of the files as the first release of Stead would render them.

    That release did not undo the builder's translation of templates for Habitat, and provided no
    data for binds without members.
    """
    strict = prepared.package.metadata.strict_templates
    translated = load_templates(
        prepared.package.path, config_from=None, strict=strict, translated=True
    )
    binds = {name: members for name, members in context["bind"].items() if members}
    first_context = replace_version({**context, "bind": binds}, FIRST_VERSION)
    return compute_file_digests(translated.render(first_context))
