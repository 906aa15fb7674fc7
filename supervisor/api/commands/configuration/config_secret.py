"""Handle `config apply --secret` and `config secret-readers`.

The ring stores each secret encrypted for specific hosts, which are called its readers.

- The command-line client encrypts the value, so this process and the ring receive only ciphertext.
- The operator chooses the readers and is shown who they are.
- A host that can read a secret adds other readers only when a command is run on that host, never
  because a document or another host requests it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import ExitStack, suppress
from functools import partial
from typing import Final

from msgspec.structs import replace

from hart.config.layers import key_path
from hart.config.secret_reference import KEY, RING, SecretReference, references
from hart.toml import dumps
from steadlib.errors import ConflictError, DeniedError, InputError, NotFoundError, UsageError
from steadlib.listing import summarize_names
from supervisor.api.commands.configuration.config import (
    apply_change,
    format_author,
    refuse_options_unless_rolling,
    refuse_rollout_options,
)
from supervisor.api.commands.configuration.config_change import ConfigEdit
from supervisor.api.commands.configuration.config_store import list_local_services
from supervisor.api.commands.deploy_view import resolve_config_group
from supervisor.api.commands.handlers import handler
from supervisor.api.feature_hooks import HOOKS, SecretAction
from supervisor.api.host import Host
from supervisor.api.waiter import wait_for_change, warn_about_unpermitted
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.progress import reporting_published, warning
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.record_types import classify_key
from supervisor.model.groups import secret_reports
from supervisor.model.groups.change_outcome import ChangeOutcome, ChangeState, judge_tally
from supervisor.model.messages.config import (
    ApplySecret,
    ChangeSecretReaders,
    ConfigResult,
    GetSecretRecipients,
    SecretReaders,
    SecretRecipients,
    StoredSecret,
    StoreSecret,
)
from supervisor.model.secrets import removed_readers, sealed
from supervisor.model.secrets.restrictions import get_allowed_readers, may_read
from supervisor.model.secrets.versions import split_name
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.admission.secret_permits import (
    encode_rules,
    find_terminated_readers,
    keeps_readers_in_rollback,
    read_rules_text,
    rules_key,
)
from supervisor.ring.lock.core.trust import PERMIT_SECRET
from supervisor.ring.lookup import find_member
from supervisor.ring.permit_secret import build_permit_secret, has_rules, require_admission_kept

READER_ID_PREFIX_MIN: Final = 8  # Shorter text is never taken for the start of a member ID.


def parse_secret_name(
    host: Host, request: GetSecretRecipients | StoreSecret | ApplySecret
) -> tuple[str, str]:
    """Validate and return the group and key name of a request."""
    group = str(resolve_config_group(host, request.group))
    name = request.key
    location = classify_key(sealed.record_key(group, name))
    if (
        location is None
        or location.record_type.name != "secret"
        or ".".join(key_path(name)) != name
    ):
        raise UsageError(
            f"key {name!r}",
            "is not a valid secret key",
            next="use plain names separated by dots, such as password or db.password",
        )
    return group, name


def check_with_features(host: Host, group: str, name: str, action: SecretAction) -> None:
    for feature in HOOKS:
        feature.check_secret_action(host, group, name, action)


def find_rotation_command(host: Host, group: str, name: str) -> str:
    commands = (feature.find_rotation_command(host, group, name) for feature in HOOKS)
    return next(filter(None, commands), "")


def name_secret_in_use(host: Host, group: str, key: str) -> str:
    """Return the name of the present value of a key, whose version a feature may choose."""
    names = (feature.find_secret_version(host, group, key) for feature in HOOKS)
    return next(filter(None, names), key)


def format_readers(host: Host, readers: Iterable[sealed.PublicKey]) -> list[str]:
    """Return the sorted display names of the hosts that own these public keys."""
    names: list[str] = []
    for public_key in readers:
        reader_id = member_id(public_key)
        member = host.ring.members.get(reader_id)
        names.append(
            member.display_name if member is not None else f"unknown ({reader_id.hex()[:8]})"
        )
    return sorted(names)


def find_public_keys(host: Host, hosts: Iterable[str]) -> list[sealed.PublicKey]:
    """Return the public keys of the named ring members. A role key is given in hexadecimal.

    Raise NotFoundError or ConflictError if a name does not identify exactly one member.
    """
    return [
        bytes.fromhex(name)
        if re.fullmatch("[0-9a-f]{64}", name)
        else find_member(host.ring, name).announcement.public_key
        for name in hosts
    ]


def _list_shared_secrets(host: Host, group: str) -> list[sealed.SealedSecret]:
    """Return the secrets from which a new one may take its readers."""
    return [
        secret
        for secret_name in sealed.list_secret_names(host.records, group)
        if secret_name != PERMIT_SECRET
        and get_allowed_readers(host.records, group, secret_name) is None
        and (secret := sealed.get_stored_secret(host.records, group, secret_name)) is not None
    ]


def _find_previous(host: Host, group: str, name: str) -> sealed.SealedSecret | None:
    """Return the secret from which a new value has taken its default readers."""
    with suppress(InputError):
        return sealed.get_stored_secret(host.records, group, name) or max(
            _list_shared_secrets(host, group), key=lambda other: other.at, default=None
        )
    return None


@handler()
async def get_recipients(
    host: Host, request: GetSecretRecipients, _: ProgressCallback
) -> SecretRecipients:
    """Return the hosts for which the client must encrypt a secret."""
    group, name = parse_secret_name(host, request)
    if not request.hosts:
        check_with_features(host, group, name, "reuse readers")
    readers = sealed.choose_readers(
        find_public_keys(host, request.hosts),
        sealed.get_stored_secret(host.records, group, name),
        () if request.hosts else _list_shared_secrets(host, group),
    )
    if not request.hosts:
        if (allowed := get_allowed_readers(host.records, group, name)) is not None:
            readers = readers & allowed or allowed
        readers -= removed_readers.get_removed_readers(host.records, group)
        readers -= find_terminated_readers(host.ring, group)
    if not readers and len(list(host.ring.members)) == 1:
        readers = frozenset([host.ring.identity.key.public_key])
    if not readers:
        command = request.command_line or f"stead config apply --secret {group} {name}"
        hostnames = ", ".join(
            sorted(
                {
                    member.sys.hostname
                    for member in host.census.reachable_members(ServiceGroup.parse(group))
                }
            )
        )
        hosts_note = f"; the group runs on {hostnames}" if hostnames else ""
        example_hosts = hostnames.replace(" ", "") or "HOST,HOST"
        raise UsageError(
            f"secret {name} of {group}",
            f"is new, so you must specify which hosts can read it{hosts_note}",
            next=f"{command} --for {example_hosts}",
        )
    return SecretRecipients(
        group=group,
        readers=[public_key.hex() for public_key in readers],
        hosts=format_readers(host, readers),
        revision=get_revision(host, group, name),
    )


@handler()
async def store(host: Host, request: StoreSecret, _: ProgressCallback) -> None:
    await store_value(host, request)


async def store_value(
    host: Host, request: StoreSecret | ApplySecret, *, allows_rollback: bool = False
) -> float:
    """Store a secret and return its stamp (see groups/secret_reports.py)."""
    group, name = parse_secret_name(host, request)
    secret = sealed.parse(request.body).without_history()
    if isinstance(request, ApplySecret):
        secret = replace(secret, at=clock.wall())  # The client's clock may be wrong.
    gone = find_terminated_readers(host.ring, group)
    if request.has_default_readers and (previous := _find_previous(host, group, name)):
        secret = secret.with_admitted(previous.list_admitted())
        gone |= previous.list_dropped()
    if allows_rollback:
        secret = secret.with_fallback(choose_fallback(host, group, name), gone)
        if not keeps_readers_in_rollback(
            host.records, group, secret, has_role_keys=bool(host.settings.role_key)
        ):
            secret = secret.without_history()
    if excluded := [key for key in secret.readers if not may_read(host.records, group, name, key)]:
        raise ConflictError(
            f"secret {name} of {group}",
            f"is restricted to other hosts than {', '.join(format_readers(host, excluded))}",
            next="omit --for, or change the hosts with `stead certificate hosts`",
        )
    removed = removed_readers.get_removed_readers(host.records, group).intersection(secret.readers)
    if removed and request.has_default_readers and len(secret.readers) > 1:
        raise ConflictError(
            f"secret {name} of {group}",
            f"is encrypted for {', '.join(format_readers(host, removed))}, which has just been "
            "removed from the readers",
            next="run the command again",
        )
    if not request.dry_run:
        revision = request.revision
        if revision is None:
            revision = get_revision(host, group, name)
        await put_secret(host, group, name, secret, expect=revision)
        await undo_removals(host, group, secret.readers)
        readers = ", ".join(format_readers(host, secret.readers))
        host.journal.write(
            "config",
            group,
            f"secret {name} stored for {readers}",
            by=format_author(host, request),
        )
    return secret.at


def choose_fallback(host: Host, group: str, name: str) -> sealed.SealedSecret | None:
    """Return the value to restore if the next one fails."""
    try:
        secret = sealed.get_stored_secret(host.records, group, name)
    except InputError:
        return None
    if secret is None:
        return None
    location = f"{group}/{name}"
    good_stamps = secret_reports.list_good_stamps(host.census, location)
    if secret.at not in good_stamps:  # The current value has not worked anywhere yet.
        if secret.fallback and secret.fallback.at in good_stamps:
            secret = secret.fallback
        elif secret_reports.has_failed(host.census, location, secret.at):
            return None
    if secret.is_exposed:
        return None
    # A host that was removed without a new data key could publish this value at any time.
    if secret.endorsement and removed_readers.get_removed_readers(host.records, group):
        return None
    return secret


@handler()
async def apply(host: Host, request: ApplySecret, say: ProgressCallback) -> ConfigResult:
    """Store an encrypted value and add a reference to it to the group's configuration."""
    group, name = parse_secret_name(host, request)
    check_with_features(host, group, name, "apply")
    if command := find_rotation_command(host, group, name):
        say(warning(f"this changes only {group}:{name}; to change the whole secret: {command}"))
    author = format_author(host, request)
    reference = SecretReference(RING, f"{group}/{name}")

    def is_referenced() -> bool:
        document = host.proposer.latest_config(ServiceGroup.parse(group))
        table = (
            document.parse_table(ServiceGroup.parse(group))
            if document is not None and not document.read_error
            else {}
        )
        return references(table).get(tuple(key_path(name))) == reference

    refuse_options_unless_rolling(host, ServiceGroup.parse(group), request)
    if is_referenced():
        refuse_rollout_options(
            request, f"secret {name} of {group}", "hosts pick up a new secret value one at a time"
        )
    stamp = await store_value(host, request, allows_rollback=request.allows_rollback)
    if is_referenced():  # Check again, because the configuration may have changed during the write.
        return await apply_new_value(
            host, ServiceGroup.parse(group), reference, stamp, request, say
        )
    # Build the edit `{"db": {"password": REFERENCE}}` for the name `db.password`.
    table: dict[str, object] = {KEY: str(reference)}
    for part in reversed(key_path(name)):
        table = {part: table}
    reason = request.operator_reason or f"secret {name}"
    edit = ConfigEdit(
        group=ServiceGroup.parse(group),
        body=dumps(table).encode(),
        by=author,
        reason=reason,
        privileged=request.is_privileged,
    )
    return await apply_change(host, edit, request, say)


async def apply_new_value(
    host: Host,
    group: ServiceGroup,
    reference: SecretReference,
    stamp: float,
    request: ApplySecret,
    say: ProgressCallback,
) -> ConfigResult:
    """Wait for all members to pick up a secret's new value and return the result.

    The configuration already refers to the secret, so it does not change. Services pick up the
    value one at a time.
    """
    wait_s = request.wait_s
    dry_run = request.dry_run
    name = reference.name.partition("/")[2]  # The reference's name has the form GROUP/KEY.
    secret = sealed.get_stored_secret(host.records, str(group), name)
    readers = (
        {reader_id.hex() for reader_id in secret.get_reader_ids()}
        if secret is not None
        else set[str]()
    )
    reader_hosts = [
        local_service.sys
        for local_service in host.census.reachable_members(group)
        if local_service.sys.member_id in readers
    ]
    local_services = [
        service
        for service in list_local_services(host, group)
        if service.is_running_or_starting and host.sys.member_id in readers
    ]
    result = ConfigResult(
        group=str(group),
        version=host.group_configs.current_version(group),
        effects=[],
        applied=not dry_run,
        changed=not dry_run,
        secret=name,
        services=[service.name for service in local_services],
        hosts=sorted({sys.hostname for sys in reader_hosts if sys.member_id != host.sys.member_id}),
    )
    if request.allows_rollback and not dry_run and secret is not None and secret.fallback is None:
        say(warning(f"the previous value of {name} could not be kept, so no rollback is possible"))
    warn_about_unpermitted(host, str(group), say)
    if dry_run or wait_s <= 0:
        return replace(result, services=[])
    await host.secrets.reread(reference)
    observe = partial(observe_secret, host, reference.name, stamp, readers)
    tally = (await wait_for_change(host, observe, wait_s, say)).tally
    return replace(result, accepted=len(tally.accepted), rendered=len(tally.rendered))


def observe_secret(host: Host, location: str, stamp: float, reader_ids: set[str]) -> ChangeOutcome:
    """Return the outcome of a secret's new value on the hosts that can read it."""
    group, _, name = location.partition("/")
    service = ServiceGroup.parse(group).service
    members = [
        member for member in host.census.members(group) if member.sys.member_id in reader_ids
    ]
    tally = secret_reports.tally_secret_reports(members, location, stamp)
    state, reason, hint = judge_tally(tally), str(tally), f"stead --on all svc status {service}"
    current = sealed.get_stored_secret(host.records, group, name)
    if current is not None and current.undoes == stamp:
        state = ChangeState.ROLLED_BACK
        reason = f"{current.failure}; the previous value was restored"
        hint = f"run stead svc logs {service} on that host"
    elif current is None or current.at != stamp:
        state, reason = ChangeState.SUPERSEDED, "was replaced by another command"
        hint = f"stead config secret-readers {group}"
    elif tally.failed:
        reason = f"{tally}; it was not rolled back"
        hint = f"store a working value: stead config apply --secret {group} {name}"
    data = {"pending": len(tally.pending)}
    return ChangeOutcome(state, f"secret {name} of {group}", reason, hint, tally, data=data)


def get_revision(host: Host, group: str, name: str) -> int:
    record = host.records.get(sealed.record_key(group, name))
    return record.version.major if record is not None else 0


async def put_secret(
    host: Host,
    group: str,
    name: str,
    secret: sealed.SealedSecret,
    *,
    expect: int,
    requested: bool = True,
) -> None:
    """Write a secret to the ring.

    Raise ConflictError if the secret was modified concurrently, since its readers may have changed.
    """
    await host.ring.put(
        sealed.record_key(group, name), secret.encode_body(), expect=expect, requested=requested
    )
    host.sync.notify_services_soon()


async def undo_removals(host: Host, group: str, readers: Iterable[sealed.PublicKey]) -> None:
    """Allow hosts that an operator has named to be readers again."""
    rows = removed_readers.build_undo_rows(host.records, group, readers)
    await host.ring.add_rows(removed_readers.make_table_key(group), rows)


@handler()
async def change_readers(
    host: Host, request: ChangeSecretReaders, say: ProgressCallback
) -> SecretReaders:
    """Add and remove readers of a group's secrets and return the resulting readers."""
    group = str(resolve_config_group(host, request.group))
    if request.is_remote and (request.add or request.rules) and not host.records.is_locked:
        raise build_remote_readers_error(host, group)
    add = find_public_keys(host, request.add)
    remove = [find_reader(host, group, reader) for reader in request.remove]
    if both := set(add) & set(remove):
        raise ConflictError(
            "secret-readers", f"cannot both add and remove {', '.join(format_readers(host, both))}"
        )
    by = format_author(host, request)
    deleted = [name for key in request.keys_to_delete for name in _list_values(host, group, key)]
    for name in deleted:
        require_removable(host, group, name)
    if request.rules is not None:
        require_valid_rules(host, group, request.rules)
    require_admission_kept(
        host.ring, group, deleted_secrets=deleted, deletes_rules=request.rules == ""
    )
    with ExitStack() as published:
        for name in dict.fromkeys(deleted):
            await remove_secret(host, group, name, by)
            published.enter_context(reporting_published(f"secret {name} has been removed", say))
        rows, exposed = await _update_readers(host, group, add, remove, by)
        if add or remove:
            published.enter_context(reporting_published("the readers have been changed", say))
        if request.rules is not None:
            await set_rules(host, group, request.rules, by, say)
    if not request.with_restricted:
        rows = [row for row in rows if get_allowed_readers(host.records, group, row.key) is None]
    return SecretReaders(
        group=group,
        rows=rows,
        keys_to_rotate=exposed,
        rules=read_rules_text(host.records.get(rules_key(group))),
    )


def _list_values(host: Host, group: str, key: str) -> list[str]:
    """Return the names that a key stands for. That of a feature may have only later versions."""
    names = sealed.list_secret_names(host.records, group)
    if key in names or name_secret_in_use(host, group, key) == key:
        return [key]
    return [name for name in names if split_name(name)[0] == key] or [key]


async def _update_readers(
    host: Host, group: str, add: list[sealed.PublicKey], remove: list[sealed.PublicKey], by: str
) -> tuple[list[StoredSecret], list[str]]:
    """Change the readers of all of a group's secrets.

    Return a row for each secret, and the names of the secrets that a removed reader knows, which
    should be rotated.
    """
    own_key = host.ring.identity.key
    rows: list[StoredSecret] = []
    exposed: list[str] = []
    changed: dict[str, sealed.SealedSecret] = {}
    revisions = {
        name: get_revision(host, group, name)
        for name in sealed.list_secret_names(host.records, group)
    }
    for name in revisions:
        secret = sealed.get_stored_secret(host.records, group, name)
        assert secret is not None
        if (add or remove) and _is_changeable(host, group, name, secret, remove):
            added = [key for key in add if may_read(host.records, group, name, key)]
            gone = find_terminated_readers(host.ring, group) if added else ()
            updated = sealed.change_readers(
                secret, group, name, own_key, add=added, remove=remove, gone=gone
            )
            if set(remove) & secret.readers.keys():
                exposed.append(name)
                updated = replace(updated, is_exposed=True)
            updated = updated.with_admitted(key for key in secret.list_admitted() if key not in add)
            if (updated.readers.keys(), updated.admitted) != (
                secret.readers.keys(),
                secret.admitted,
            ):
                changed[name] = updated
            secret = updated
        rows.append(
            StoredSecret(
                key=name,
                hosts=format_readers(host, secret.readers),
                by=secret.by,
                members=sorted(member.hex() for member in secret.get_reader_ids()),
            )
        )
    # Write only after all secrets have been decrypted successfully.
    await undo_removals(host, group, add)
    for name, secret in changed.items():
        # A removal alone cannot be lost, because the table of removed readers enforces it.
        await put_secret(host, group, name, secret, expect=revisions[name], requested=bool(add))
    await host.ring.add_rows(
        removed_readers.make_table_key(group), removed_readers.build_removal_rows(remove)
    )
    if changed:
        host.journal.write(
            "config",
            group,
            f"readers of {', '.join(changed)} changed",
            by=by,
        )
    return rows, exposed


def _is_changeable(
    host: Host, group: str, name: str, secret: sealed.SealedSecret, remove: list[sealed.PublicKey]
) -> bool:
    """Return False for a secret that is not meant for this host, and must not fail the change.

    That is a restricted certificate, or one of several versions of a key. Its own readers carry out
    a removal later (see conflicts/settler.py).
    """
    is_reader = host.ring.identity.key.public_key in secret.readers
    if get_allowed_readers(host.records, group, name) is None:
        return is_reader or not _reads_other_version(host, group, name)
    return is_reader and not set(remove).issuperset(secret.readers)


def _reads_other_version(host: Host, group: str, name: str) -> bool:
    key, own_key = split_name(name)[0], host.ring.identity.key.public_key
    versions = (
        sealed.get_stored_secret(host.records, group, other)
        for other in sealed.list_secret_names(host.records, group)
        if split_name(other)[0] == key
    )
    return any(version is not None and own_key in version.readers for version in versions)


def build_remote_readers_error(host: Host, group: str) -> DeniedError:
    """Build the error for an attempt to add readers remotely.

    A token is not sufficient for this, because any host can create a token for itself.
    """
    hint = f"log in to {host.sys.hostname} and run the command there without --on"
    return DeniedError(
        f"secret readers of {group}", "cannot be added from another host", next=hint, status=403
    )


def require_valid_rules(host: Host, group: str, text: str) -> None:
    """Raise an error unless this host can store these rules.

    Unless the ring is locked, the rules apply only to secrets that their author can read, so this
    host must be a reader.
    """
    secrets = (
        sealed.get_stored_secret(host.records, group, name)
        for name in sealed.list_secret_names(host.records, group)
    )
    if not host.records.is_locked and not any(
        secret is not None and host.ring.identity.key.public_key in secret.readers
        for secret in secrets
    ):
        raise DeniedError(
            f"secret reader rules of {group}",
            "can only be set from a host that can read the secrets",
            next=f"run this command on a host listed by `stead config secret-readers {group}`",
        )
    encode_rules(text, "", clock.wall())


async def set_rules(host: Host, group: str, text: str, by: str, say: ProgressCallback) -> None:
    """Store the rules that select which hosts may become readers of a group's secrets."""
    body = encode_rules(text, by, clock.wall())
    permit = build_permit_secret(host.ring, group) if text and host.records.is_locked else None
    if not text and has_rules(host.ring, group):
        say(f"deleting the rules of {group}; only a ring snapshot can give new hosts its secrets")
    await host.ring.put(rules_key(group), body if text else None, expect=None, requested=True)
    if permit is not None:
        key = sealed.record_key(group, PERMIT_SECRET)
        with reporting_published("the rules have been stored", say):
            await host.ring.put(key, permit.encode_body(), expect=None, requested=True)
        readers = summarize_names(format_readers(host, permit.readers))
        say(f"{readers} may run {group}, and will permit the hosts that match the rules")
    host.journal.write("config", group, "secret reader rules changed", by=by)


def require_removable(host: Host, group: str, name: str) -> None:
    record = host.records.get(sealed.record_key(group, name))
    if record is None or record.body is None:
        raise NotFoundError(
            f"secret {name} of {group}",
            "does not exist",
            next=f"stead config secret-readers {group}",
        )
    check_with_features(host, group, name, "remove")


async def remove_secret(host: Host, group: str, name: str, by: str) -> None:
    await host.ring.put(sealed.record_key(group, name), None, expect=None, requested=True)
    host.journal.write("config", group, f"secret {name} removed from the ring", by=by)


def find_reader(host: Host, group: str, name_or_id: str) -> sealed.PublicKey:
    """Return a reader's public key by name or ID, even if it is no longer in the ring."""
    for name in sealed.list_secret_names(host.records, group):
        secret = sealed.get_stored_secret(host.records, group, name)
        if secret is None:
            continue
        for public_key in secret.readers:
            is_long_enough = len(name_or_id) >= READER_ID_PREFIX_MIN
            if is_long_enough and member_id(public_key).hex().startswith(name_or_id.lower()):
                return public_key
    return find_member(host.ring, name_or_id).announcement.public_key
