"""Resolve the release, configuration and policy arguments of `stead rollout start`.

A release is named by an ident, `origin/name/version/release`. An ident without the last parts is
resolved in a channel, which is a named set of releases in the depot.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from hart.ident import Ident
from steadlib.errors import ConflictError, FormatError, NotFoundError, UnavailableError
from supervisor.api.commands.configuration.config import format_author
from supervisor.api.commands.configuration.config_change import (
    ConfigEdit,
    check_earlier_config,
    read_table_or_empty,
    refuse_new_references,
)
from supervisor.api.commands.configuration.config_store import store_for_release
from supervisor.api.commands.deploy_view import redact_reason
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.progress import warning
from supervisor.model.groups.config import ConfigId
from supervisor.model.messages.deploy import (
    RolloutCommand,
    RolloutProposal,
    RolloutStatus,
    StartRollout,
)
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec
from supervisor.ring.write_retry import retry_on_stale_write


def requests_channel_head(request: StartRollout) -> bool:
    """Return whether the request is for the newest release in the group's own channel."""
    text = request.release
    return request.channel is None and (not text or not Ident.parse(text).is_full)


@retry_on_stale_write
async def resolve_config_version(
    host: Host,
    group: ServiceGroup,
    release: Ident | None,
    request: StartRollout,
    version: int | None,
) -> int:
    """Return the configuration version to roll out.

    Any values in the request are first validated against the requested release and stored.
    """
    if (edit := build_config_edit(host, group, request, version)) is not None:
        return await store_for_release(host, edit, release)
    assert version is not None
    refuse_new_secret_references(host, group, ConfigId(version), request)
    return version


def build_config_edit(
    host: Host, group: ServiceGroup, request: StartRollout, version: int | None
) -> ConfigEdit | None:
    """Return the change to store, or None if the requested version can be used as is."""
    raw = request.body or b""
    replaces_all = request.replace
    reason = redact_reason(host, request.why)
    if version is not None:
        # Version 0 stands for no configuration document.
        document = host.group_configs.get_document(group, version) if version else None
        preferred_document = host.group_configs.candidates(group, pinned_version=version)[0]
        if preferred_document is document:  # Members that are given this version will use it.
            return None
        # A later version was applied to all members without a rollout, so the requested contents
        # need a higher version number to take effect.
        raw = document.text.encode() if document is not None else b""
        replaces_all = True
        reason = f"as version {version}"
    return ConfigEdit(
        group=group,
        body=raw,
        replaces_all=replaces_all,
        by=format_author(host, request),
        reason=reason,
        privileged=request.is_privileged,
    )


def refuse_new_secret_references(
    host: Host, group: ServiceGroup, config: ConfigId, request: RolloutCommand[RolloutStatus]
) -> None:
    """Refuse a stored version whose secrets the caller must not choose, or that others lack.

    The version is compared with the configuration that is currently in effect.
    """
    if not config.version:
        return
    if not request.is_privileged:
        document = host.group_configs.get_document(group, *config)
        refuse_new_references(group, host.proposer.latest_config(group), document)
    with suppress(NotFoundError):  # The members may still have a version that the ring has dropped.
        document = host.group_configs.get_document(group, *config)
        check_earlier_config(host, group, read_table_or_empty(document, group))


async def resolve_release(
    host: Host, group: ServiceGroup, request: RolloutProposal[Any], say: ProgressCallback
) -> Ident | None:
    """Return the full ident of the requested release.

    A partial ident is looked up in the channel.
    """
    requested_release = request.release
    if not requested_release and (request.config is not None or request.body is not None):
        return None  # Only the configuration is rolled out.
    service = host.services.get(group.service)
    spec = service.spec if service is not None and service.spec.service_group == group else None
    if not requested_release and spec is None:
        raise FormatError(
            "release",
            f"was not specified, and {group} has no service on this host",
            next="pass --release ORIGIN/NAME/VERSION/RELEASE",
        )
    ident = (
        spec.ident if not requested_release and spec is not None else Ident.parse(requested_release)
    )
    running_families = {member.pkg.family for member in host.census.members(group)}
    if not running_families:
        rollout = host.rollouts.get_rollout(group)
        if rollout is not None and rollout.desired.release is not None:
            running_families.add(rollout.desired.release.family)
        if spec is not None:
            running_families.add(spec.ident.family)
    if running_families and ident.family not in running_families:
        raise ConflictError(
            f"release {ident}",
            f"belongs to a different package; {group} runs "
            f"{', '.join(sorted(map(str, running_families)))}",
        )
    if ident.is_full:
        await refuse_unknown_release(host, spec, ident, say)
        return ident
    channel = request.channel or (spec.channel if spec is not None else "stable")
    latest_release = await host.depots.fetch_latest(
        spec.url if spec is not None else None, ident, channel=channel
    )
    if latest_release is None:
        raise NotFoundError(
            f"release {ident}",
            f"is not in channel {channel}",
            next=(
                "use a different --channel, or pass the full ident: "
                f"stead rollout start {group} --release ORIGIN/NAME/VERSION/RELEASE"
            ),
        )
    say(f"latest release in channel {channel}: {latest_release}")
    return latest_release


async def refuse_unknown_release(
    host: Host, spec: ServiceSpec | None, release: Ident, say: ProgressCallback
) -> None:
    """Reject a release that does not exist, since the group would try to prepare it forever."""
    if host.installed_packages.find(release) is not None:
        return
    try:
        exists = await host.depots.has_release(spec.url if spec is not None else None, release)
    except UnavailableError as error:
        say(warning(f"release {release} could not be checked: {error}"))
        return
    if not exists:
        raise NotFoundError(
            f"release {release}",
            "is not installed on this host and is not in the depot",
            next=(
                f"run `stead pkg search {release.name}`, or first install a package file on this "
                "host with `stead pkg install FILE`"
            ),
        )


def find_other_quarantines(
    host: Host, group: ServiceGroup, release: Ident | None
) -> list[tuple[str, str]]:
    """Return (group, reason) pairs for the other groups in which the release has failed."""
    failures = []
    for name in host.rollouts.list_groups():
        rollout = host.rollouts.get_rollout(ServiceGroup.parse(name))
        if rollout is None or rollout.group == group:
            continue
        quarantined = rollout.find_quarantine_entry(release)
        if quarantined is not None:
            failures.append((name, quarantined.reason))
    return failures
