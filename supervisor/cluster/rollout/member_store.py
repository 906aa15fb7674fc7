"""Store this host's rollout state on disk.

Each group has a msgpack file with mode 0600 at `<root>/sup/default/changes/<service.group>`. The
state is written there before it is published.

A file from a newer version of Stead is read on a best-effort basis, because a downgrade must not
lose track of an update in progress. An unknown step is mapped to the safest known one. A member
that no longer runs the rollout's base must then pass its health-check period or roll back before
another member begins.
"""

from __future__ import annotations

from pathlib import Path

from steadlib.errors import FormatError, InputError
from steadlib.files import make_dirs, read_optional, translate_os_errors, write_atomic
from steadlib.limits import RING_CONFIG_MAX, RING_FACT_MAX
from steadlib.wire import decode_map, encode
from supervisor.cluster.rollout.core.steps import (
    LocalState,
    MemberReport,
    RolloutStep,
    RunningState,
)
from supervisor.cluster.rollout.core.target import RolloutTarget, encode_hashes
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.spec.update_policy import DEFAULT_POLICY, Policy


def write(directory: Path, group: ServiceGroup, local_state: LocalState) -> None:
    """Write the state atomically, or raise StorageError and leave the file unchanged."""
    make_dirs(directory, mode=0o700)
    fields = {
        "report": local_state.report.body(),
        "target": local_state.target.to_wire(),
        "base": local_state.base.to_wire(),
        **encode_hashes(target=local_state.target, base=local_state.base),
        "policy": local_state.policy.to_wire(),
        "life": local_state.membership_epoch,
    }
    write_atomic(directory / str(group), encode(fields), mode=0o600)


def read(directory: Path, group: ServiceGroup) -> LocalState:
    """Return the stored state, or an empty state if the file is missing or invalid.

    An invalid file is renamed with the suffix `.broken`.
    """
    path = directory / str(group)
    try:
        data = read_optional(path, limit=RING_CONFIG_MAX)
        return parse(data, str(path)) if data is not None else LocalState()
    except InputError:
        with translate_os_errors(path):
            path.replace(path.with_name(f"{path.name}.broken"))
        return LocalState()


def parse(data: bytes, thing: str) -> LocalState:
    fields = decode_map(data, subject=thing, limit=RING_CONFIG_MAX)
    if not isinstance(fields.get("report"), bytes):
        raise FormatError(thing, "is not a valid rollout state file")
    membership_epoch = fields.get("life", 0)
    if type(membership_epoch) is not int:
        raise FormatError(thing, "has an invalid membership epoch")
    return LocalState(
        report=MemberReport.parse(normalize_report(fields["report"], thing), thing),
        target=RolloutTarget.from_wire(fields.get("target"), thing, fields.get("target_hash")),
        base=RolloutTarget.from_wire(fields.get("base"), thing, fields.get("base_hash")),
        policy=parse_stored_policy(fields.get("policy"), thing),
        membership_epoch=membership_epoch,
    )


def normalize_report(body: bytes, subject: str) -> bytes:
    """Replace unknown `step` and `at` values in an encoded report with known ones."""
    fields = decode_map(body, subject=subject, limit=RING_FACT_MAX)
    if not isinstance(fields.get("step"), str) or not isinstance(fields.get("at"), str):
        return body
    running_state = fields["at"] if fields["at"] in set(RunningState) else RunningState.OTHER
    step = fields["step"]
    if step not in set(RolloutStep):
        has_failed = fields.get("failed") is True
        if running_state == RunningState.BASE:
            step = RolloutStep.FAILED if has_failed else RolloutStep.PREPARING
        else:
            step = RolloutStep.FAILING if has_failed else RolloutStep.SWITCHING
    return encode({**fields, "step": str(step), "at": str(running_state)})


def parse_stored_policy(value: object, subject: str) -> Policy:
    """Decode the stored policy, or return the default if this version cannot read it."""
    try:
        return Policy.from_wire(value, subject)
    except InputError:
        if not isinstance(value, dict):
            raise
        return DEFAULT_POLICY


def list_groups(directory: Path) -> list[ServiceGroup]:
    """Return the groups that have a stored state."""
    stored_groups = []
    with translate_os_errors(directory):
        names = sorted(path.name for path in directory.iterdir()) if directory.is_dir() else []
    for name in names:
        try:
            stored_groups.append(ServiceGroup.parse(name))
        except FormatError:
            continue
    return stored_groups


def forget(directory: Path, group: ServiceGroup) -> None:
    """Delete a group's state file if it exists. Raise StorageError on failure."""
    with translate_os_errors(directory):
        (directory / str(group)).unlink(missing_ok=True)
