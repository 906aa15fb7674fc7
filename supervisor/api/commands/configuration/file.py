"""Handle `file upload`, `file list` and `file remove`.

The ring distributes uploaded files to the services of a group, including members that join later.
Each upload gets a number, which the ring calls the file's *revision* and users see as its
*version*.

- An invalid name or size is rejected first. Each receiving host validates the name again (see
  groups/files.py).
- By the time the response is sent, the file is stored durably on this host and distribution has
  begun.
- Uploading identical content changes nothing.
- If a service rejects the file, the command fails and that service's host restores the previous
  content.
- The command also fails if a host does not confirm in time.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from math import inf

from msgspec.structs import replace

from steadlib.errors import ConflictError, NotFoundError
from supervisor.api.commands.configuration.config import format_author
from supervisor.api.commands.configuration.config_store import list_local_services
from supervisor.api.commands.deploy_view import resolve_config_group
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.api.waiter import (
    ROLLBACK_WAIT_S,
    include_trial,
    wait_for_change,
    warn_about_unpermitted,
)
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.gossip.concurrency.versions import read_current
from supervisor.model.groups import file_reports
from supervisor.model.groups.change_outcome import ChangeOutcome, ChangeState, judge_tally
from supervisor.model.groups.files import RingFile, make_file_key, validate_file_name
from supervisor.model.lifecycle.events import UP_STATES
from supervisor.model.messages.file import (
    FileList,
    FileVersion,
    ListFiles,
    RemoveFile,
    StoredFile,
    UploadFile,
    UploadResult,
)
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.write_retry import retry_on_stale_write
from supervisor.service.config_files.group_files import DIRECTORY


@handler(allows_empty_group=True)
@retry_on_stale_write
async def upload(host: Host, request: UploadFile, say: ProgressCallback) -> UploadResult:
    group = resolve_config_group(host, request.group)
    name = validate_file_name(request.name)
    data = request.data
    current_version = host.group_files.revision(group, name)
    version = request.version
    file = RingFile(
        name=name,
        revision=version or current_version + 1,
        data=data,
        by=format_author(host, request),
        at=clock.wall(),
    )
    body = file.encode_body()  # Encoding validates the size, so it precedes the other checks.
    if version is not None and version <= current_version:
        raise ConflictError(
            f"file {name} of {group}",
            f"version {version} is not newer than the current version {current_version}",
            next=f"upload it as version {current_version + 1}, or omit the version",
            current=current_version,
        )
    files, _ = host.group_files.files(group)
    identical = next((other for other in files if other.name == name and other.data == data), None)
    if version is None and identical is not None:
        if request.wait_s > 0:  # An earlier command may have stopped waiting for this content.
            observe = watch_file(host, group, name, identical.revision, is_new=False)
            await wait_for_change(host, observe, request.wait_s, say)
        return UploadResult(
            group=str(group), name=name, version=identical.revision, size=len(data), changed=False
        )
    record = await host.ring.put(
        make_file_key(group, name), body, expect=current_version, revision=version, requested=True
    )
    host.journal.write(
        "files",
        str(group),
        f"{name} uploaded as version {record.version.major}",
        by=file.by,
        size=len(data),
    )
    host.sync.notify_services_soon()
    report_local_effect(host, group, say)
    warn_about_unpermitted(host, str(group), say)
    result = UploadResult(str(group), name, record.version.major, len(data), changed=True)
    if request.wait_s > 0:
        observe = watch_file(host, group, name, result.version, is_new=True)
        if request.awaits_trial and may_run_hook(host, group):
            observe = include_trial(observe)
        outcome = await wait_for_change(host, observe, request.wait_s, say)
        result = replace(result, hosts=len(outcome.tally.rendered), awaited_members=[])
    return result


def watch_file(
    host: Host, group: ServiceGroup, name: str, revision: int, *, is_new: bool
) -> Callable[[], ChangeOutcome]:
    """Return a function that observes the outcome of a file's revision."""
    awaited_ids = {member.sys.member_id for member in host.census.serving_members(group)}
    rejections: dict[str, str] = {}  # A member's report on the restored file replaces its reason.
    removed_at = inf

    def judge_removal() -> ChangeState:
        """Tell an operator's removal from the rollback of a new file, which is no request."""
        nonlocal removed_at
        removed_at = min(removed_at, clock.now())
        removal = read_current(host.records, make_file_key(group, name))
        if removal is not None and removal.known_lineage is not None:
            is_requested = removal.revision in removal.known_lineage.seen.values()
            return ChangeState.SUPERSEDED if is_requested else ChangeState.ROLLED_BACK
        # The lineage arrives separately. A rollback in a locked ring has none.
        is_recent = clock.now() - removed_at < ROLLBACK_WAIT_S
        return ChangeState.PENDING if is_recent else ChangeState.ROLLED_BACK

    def observe() -> ChangeOutcome:
        members = [
            member
            for member in host.census.members(group)
            if is_new or not file_reports.may_omit(member, name)
        ]
        tally = file_reports.tally_file_reports(members, name, revision, awaited_ids)
        rejections.update(tally.failed)
        state, reason = judge_tally(tally), str(tally)
        hint = f"stead --on all why {group.service}"
        current_revision = host.group_files.revision(group, name)
        if rejections or current_revision > revision:
            files, _ = host.group_files.files(group)
            current = next((file for file in files if file.name == name), None)
            if current is None and not rejections:
                state = judge_removal()
            elif current is None or current.reverted_revision == revision:
                state = ChangeState.ROLLED_BACK
            else:
                state = ChangeState.FAILING if rejections else ChangeState.SUPERSEDED
            causes = [
                f"was rejected on {hostname}: the file-updated hook {cause}"
                for hostname, cause in rejections.items()
            ]
            if not causes and current is not None and current.failure:
                causes = [current.failure]
            reason = "; ".join([*causes, describe_rejection_outcome(revision, current)])
            hint = f"stead svc logs {group.service} --hook file-updated"
            if state is ChangeState.SUPERSEDED:
                hint = f"stead file list {group}"
        elif file_reports.has_later_report(members, name, revision):
            state = ChangeState.PENDING  # That revision may be a rollback that has yet to arrive.
        subject = f"file {name} of {group}"
        return ChangeOutcome(
            state, subject, reason, hint, tally, data={"version": current_revision}
        )

    return observe


def describe_rejection_outcome(revision: int, current_file: RingFile | None) -> str:
    """Describe what happened to a rejected revision, given the group's current file."""
    if current_file is None:
        return "the file was removed"
    if current_file.revision == revision:
        return "the rejected version is still in place"
    if current_file.reverted_revision == revision:
        return f"the previous file was restored as version {current_file.revision}"
    return f"the file was replaced by version {current_file.revision}"


def may_run_hook(host: Host, group: ServiceGroup) -> bool:
    """Return False if this host knows that the group's release has no `file-updated` hook."""
    releases = (service.run.prepared for service in list_local_services(host, group))
    return all(release is None or "file-updated" in release.templates.hooks for release in releases)


def report_local_effect(host: Host, group: ServiceGroup, say: ProgressCallback) -> None:
    """Tell the user how the upload affects the services on this host."""
    for service in list_local_services(host, group):
        if service.run.prepared is not None and service.machine.state in UP_STATES:
            hook = (
                " and running the file-updated hook"
                if "file-updated" in service.run.prepared.templates.hooks
                else ""
            )
            say(
                f"{service.name}: writing the file to "
                f"{service.run.prepared.service_dir / DIRECTORY}{hook}"
            )
        else:
            say(f"{service.name}: will receive the file at its next start")
    if not host.census.reachable_members(group):
        say(f"no host runs {group}; members that are loaded later will receive the file")


@handler(allows_empty_group=True)
async def list_files(host: Host, request: ListFiles, _: ProgressCallback) -> FileList:
    group = resolve_config_group(host, request.group)
    files, errors = host.group_files.files(group)
    rows = [
        StoredFile(
            name=file.name,
            version=file.revision,
            size=len(file.data),
            at=clock.format_timestamp(file.at) if file.at else None,
            by=file.by,
            blake2b=hashlib.blake2b(file.data, digest_size=32).hexdigest(),
        )
        for file in files
    ]
    return FileList(group=str(group), rows=rows, errors=errors)


@handler()
@retry_on_stale_write
async def remove(host: Host, request: RemoveFile, say: ProgressCallback) -> FileVersion:
    group = resolve_config_group(host, request.group)
    name = request.name
    if name not in host.group_files.records(group):
        raise NotFoundError(
            f"file {name} of {group}", "does not exist", next=f"stead file list {group}"
        )
    record = await host.ring.put(
        make_file_key(group, name),
        None,
        expect=host.group_files.revision(group, name),
        requested=True,
    )
    host.journal.write("files", str(group), f"{name} removed", by=format_author(host, request))
    host.sync.notify_services_soon()
    for service in list_local_services(host, group):
        say(f"{service.name}: removing the file from {host.root.service(service.name) / DIRECTORY}")
    return FileVersion(group=str(group), name=name, version=record.version.major)
