"""The service record, which preserves a service's state across supervisor restarts.

The record is stored in `<root>/sup/default/running/<name>.toml` with mode 0600. The holder
identifies each process by a start ID.

The release is written before a process starts, and the start ID afterwards. If the supervisor exits
between the two writes, its successor finds a process whose start ID is not in the record. It can
then assume that the process runs the recorded release and has not become ready yet.

An empty or corrupt record is kept as `<name>.broken`, and the backup `<name>.previous` is used
instead. If there is no backup, the error is stored until a release is chosen again. The release is
never guessed.

An unloaded service's directory is not deleted, so the paths of its rendered files are kept in
`<name>.rendered`. A release that is loaded later removes the files that it does not provide.

Most fields of the classes below are named after their keys in the file.
"""

from __future__ import annotations

import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec import Struct

from hart.ident import Ident
from hart.toml import dumps, loads
from steadlib.errors import FormatError, InputError
from steadlib.files import make_dirs, translate_os_errors, write_atomic
from steadlib.limits import FACT_REASON_MAX
from steadlib.messages import from_plain, to_plain
from supervisor.base.text import shorten_line
from supervisor.model.groups.config import ConfigId, parse_hash
from supervisor.model.lifecycle.last_good import NO_GOOD_STATES, GoodState, GoodStates
from supervisor.model.lifecycle.release_choice import ChannelHead, ReleaseChoice
from supervisor.model.template_rendering.core.inputs import RenderInputs

PREVIOUS_SUFFIX, BROKEN_SUFFIX = ".previous", ".broken"
RENDERED_SUFFIX: Final = ".rendered"
CONFIGS_SUFFIX: Final = ".configs"  # See kept_configs.py.


# The stored value for "no version". A missing key instead means that an older supervisor wrote the
# record.
NO_GOOD_VERSION: Final = -1


class LocalFallback(Struct, frozen=True):
    """A rollback of the configuration that this host could not publish."""

    failed: ConfigId
    good: ConfigId
    reason: str


class LeftFiles(Struct, frozen=True, kw_only=True):
    """Files that a program wrote next to its code, in a previous release's package.

    `description` is a human-readable list of the files, and `example_file` is one of them.
    """

    release: Ident
    example_file: str = msgspec.field(name="first")
    description: str = msgspec.field(name="names")


@dataclass(frozen=True, slots=True, kw_only=True)
class RunRecord:
    """The most recently started process, and what it was started or reconfigured with."""

    release: Ident | None = None
    start_id: str = ""
    was_ready: bool = False
    # The Unix time at which the process became ready, or 0 if it is not ready.
    ready_at: float = 0.0
    was_healthy: bool = False  # Whether the process has passed a health check.
    serving: bool = False  # The value last published to the other members.
    # The start ID of the process whose post-run hook has yet to succeed, or empty if none is
    # pending.
    post_run: str = ""
    # The digests of the files that the process was started or reconfigured with, by path.
    applied: Mapping[str, str] = field(default_factory=dict)
    by: str = ""  # The version of Stead that rendered the files, or "" if it did not record itself.
    # Digests of the files' inputs, recorded by a supervisor that was being replaced.
    inputs: Mapping[str, str] = field(default_factory=dict)
    # Digests of the configuration keys, which decide whether a change needs a restart.
    basis: RenderInputs | None = None
    revision: int = 0  # The version of the group's configuration in the files.
    revision_hash: str = ""  # The hash of that version's text, if it is known.
    second: bool = False  # Whether the process uses the log and files of a second instance.
    isolated: bool = False  # Whether the process runs as the service's own user.
    aws_role: str = ""
    # The lease token in the process's files or in LEADER_TERM, or 0 if it is not configured as the
    # leader.
    term: int = 0
    bound_leaders: Mapping[str, str] = field(default_factory=dict)  # See `Rendering`.

    def to_table(self) -> dict[str, object]:
        values = {
            "release": None if self.release is None else str(self.release),
            "start_id": self.start_id,
            "was_ready": self.was_ready,
            "serving": self.serving,
            "ready_at": self.ready_at,
            "was_healthy": self.was_healthy,
            "post_run": self.post_run,
            "term": self.term,
            "second": self.second or None,
            "isolated": self.isolated or None,
            "aws_role": self.aws_role or None,
            "by": self.by or None,
            "revision_hash": self.revision_hash or None,
            "revision": self.revision,
            "applied": dict(self.applied),
            "inputs": dict(self.inputs) or None,
            "bound_leaders": dict(self.bound_leaders) or None,
            "basis": None if self.basis is None else self.basis.to_table(),
        }
        return {key: value for key, value in values.items() if value is not None}

    @classmethod
    def parse(cls, table: Mapping[str, Any]) -> RunRecord:
        applied, renewed, inputs, bound_leaders = (
            {str(name): str(digest) for name, digest in dict(table.get(key, {})).items()}
            for key in ("applied", "renewed", "inputs", "bound_leaders")
        )
        return cls(
            release=Ident.parse_full(str(table["release"])) if "release" in table else None,
            start_id=str(table.get("start_id", "")),
            was_ready=table.get("was_ready") is True,
            ready_at=float(table.get("ready_at", 0)),
            was_healthy=table.get("was_healthy") is True,
            serving=table.get("serving") is True,
            post_run=str(table.get("post_run", "")),
            applied=applied | renewed,  # Up to 0.5.0, the current digests may be in "renewed".
            by=str(table.get("by", "")),
            inputs=inputs,
            bound_leaders=bound_leaders,
            basis=RenderInputs.parse(table.get("basis")),
            revision=int(table.get("revision", 0)),
            revision_hash=parse_hash(table.get("revision_hash")),
            second=table.get("second") is True,
            isolated=table.get("isolated") is True,
            aws_role=str(table.get("aws_role", "")),
            term=int(table.get("term", 0)),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceRecord:
    """The persistent state of a service.

    `choice` is the release for the next start, and `run` describes the most recent start.
    """

    run: RunRecord = RunRecord()
    # During a zero-downtime update, `run` is the old instance and `beside` is the new one. The
    # holder lists only one of them under the service's name, and the start IDs tell which.
    beside: RunRecord | None = None
    choice: ReleaseChoice | None = None
    spec: str = ""  # The text of the spec in use, which is the fallback if the file is corrupt.
    # The paths that the supervisor has written in the service directory.
    rendered: tuple[str, ...] = ()
    # The release that ran before `choice` was rolled out. It must stay installed for a rollback.
    previous: Ident | None = None
    coming: Ident | None = None  # The release that a rollout is preparing.
    pin: int | None = None  # The version of the group's configuration that a rollout has selected.
    # The digests of the group's files on disk, by name.
    files: Mapping[str, str] = field(default_factory=dict)
    # The reason why the previous record was lost. It is cleared when a release is chosen.
    lost: str = ""
    restarts: int = 0  # The number of restarts after failures since the service was loaded.
    all_restarts: int = 0  # This also counts restarts for a new release or configuration.
    changed: str = ""  # A description of the last release or configuration change.
    changed_at: float = 0.0  # The Unix time of that change.
    init: str = ""  # The start ID of the last init hook whose result was used.
    available: ChannelHead | None = None  # The newest release in the service's channel.
    # The last good version of the group's configuration, or 0 if the service needed none.
    proven: int | None = None
    # The last configuration version that served for a whole trial period.
    steady: int | None = None
    # The hashes of these versions' texts. They are empty in the records of older supervisors.
    pin_hash: str = ""
    proven_hash: str = ""
    steady_hash: str = ""
    fallback: LocalFallback | None = None
    # The target registered with each load balancer (see spec/load_balancer.py).
    targets: Mapping[str, str] = field(default_factory=dict)
    released: tuple[str, ...] = ()  # The releases whose release hook must not run again.
    repeats_release_hook: bool = False  # Whether it must, because the data has been replaced.
    # Files from a previous release that the current release started without.
    left: LeftFiles | None = None
    good: GoodStates = NO_GOOD_STATES  # The states to roll back to if the current one fails.
    # Whether the service has served for a whole trial period, in any state, since it was loaded.
    has_served: bool = False
    turn_round: int = 0  # The last round that this member published (see groups/turns.py).
    holds_turn: bool = False
    # The stamps of the ring's secrets with which the service has worked, and the release and
    # configuration that it had then (see service/auto_rollback/secrets.py).
    good_secrets: Mapping[str, float] = field(default_factory=dict)
    good_secrets_basis: str = ""
    # The timestamp of a release that became ready before Stead checked exposed ports, and has not
    # been seen to open them all. It must keep running, and be able to start again.
    unchecked_release: str = ""

    def with_changes(self, changes: Mapping[str, Any]) -> ServiceRecord:
        """Return the record with `changes` applied to its own fields and those of `run`."""
        if all(
            getattr(self.run if name in RUN_FIELDS else self, name) == value
            for name, value in changes.items()
        ):
            return self
        run_changes = {name: value for name, value in changes.items() if name in RUN_FIELDS}
        return replace(
            self,
            run=replace(self.run, **run_changes),
            **{name: changes[name] for name in changes.keys() - run_changes.keys()},
        )

    def render(self) -> str:
        """Serialize the record as TOML, with the keys of `run` at the top level."""
        run = self.run.to_table()
        scalars = self._serialize_scalars()
        tables = self._serialize_tables()
        # TOML requires plain values to precede tables, so the run's plain values are placed first.
        run_scalars = {key: value for key, value in run.items() if not isinstance(value, dict)}
        return dumps({**scalars, "rendered": list(self.rendered), **run_scalars, **tables, **run})

    def _serialize_scalars(self) -> dict[str, object]:
        choice = self.choice
        table: dict[str, object] = {
            "spec": self.spec,
            "choice": choice.release if choice else None,
            "base": choice.fallback_release if choice else None,
            "quarantined": choice.quarantined if choice else None,
            "quarantine_reason": (
                shorten_line(choice.quarantine_reason, FACT_REASON_MAX)
                if choice and choice.quarantined
                else None
            ),
            "previous": self.previous,
            "coming": self.coming,
            "pin": self.pin,
            "proven": NO_GOOD_VERSION if self.proven is None else self.proven,
            "steady": NO_GOOD_VERSION if self.steady is None else self.steady,
            "pin_hash": self.pin_hash or None,
            "proven_hash": self.proven_hash or None,
            "steady_hash": self.steady_hash or None,
            "fallback": to_plain(self.fallback),
            "lost": self.lost or None,
            "restarts": self.restarts,
            "all_restarts": self.all_restarts,
            "changed": self.changed or None,
            "changed_at": self.changed_at,
            "init": self.init,
            "has_served": self.has_served,
            "turn_round": self.turn_round or None,
            "holds_turn": self.holds_turn or None,
            "repeats_release_hook": self.repeats_release_hook or None,
            "good_secrets_basis": self.good_secrets_basis or None,
            "unchecked_release": self.unchecked_release,
            **_serialize_good_states(self.good),
        }
        return {
            key: str(value) if isinstance(value, Ident) else value
            for key, value in table.items()
            if value is not None
        }

    def _serialize_tables(self) -> dict[str, object]:
        tables: dict[str, object] = {"files": dict(self.files)}
        if self.beside is not None:
            tables["beside"] = self.beside.to_table()
        if self.good_secrets:
            tables["good_secrets"] = dict(self.good_secrets)
        if self.targets:
            tables["targets"] = dict(self.targets)
        if (available := self.available) is not None:
            tables["available"] = {
                "release": str(available.release),
                "channel": available.channel,
                "seen_at": available.seen_at,
            }
        # A release inside a nested table is not pinned, so it can still be uninstalled (see
        # hart/installed/pins.py).
        if (left := self.left) is not None:
            tables["left"] = {
                "release": str(left.release),
                "first": left.example_file,
                "names": left.description,
            }
        if self.released:
            tables = {"released": list(self.released), **tables}
        return tables

    @classmethod
    def parse(cls, text: str, *, thing: str) -> ServiceRecord:
        table = loads(text, thing=thing)
        if "revision" not in table:  # Every complete record ends with this key.
            raise FormatError(thing, "is empty or truncated")
        idents = {
            key: Ident.parse_full(str(table[key]))
            for key in ("choice", "base", "quarantined", "previous", "coming")
            if key in table
        }
        choice = None
        if "choice" in idents:
            choice = ReleaseChoice(
                release=idents["choice"],
                fallback_release=idents.get("base"),
                quarantined=idents.get("quarantined"),
                quarantine_reason=str(table.get("quarantine_reason", "")),
            )
        beside = table.get("beside")
        # An older record has no `steady` version, so its `proven` version is used instead.
        steady_table = table | {"proven": table["steady"]} if "steady" in table else table
        return cls(
            run=RunRecord.parse(table),
            beside=RunRecord.parse(beside) if isinstance(beside, Mapping) else None,
            choice=choice,
            spec=str(table.get("spec", "")),
            rendered=tuple(str(path) for path in table.get("rendered", [])),
            previous=idents.get("previous"),
            coming=idents.get("coming"),
            pin=int(table["pin"]) if "pin" in table else None,
            files={str(name): str(digest) for name, digest in dict(table.get("files", {})).items()},
            lost=str(table.get("lost", "")),
            restarts=int(table.get("restarts", 0)),
            all_restarts=int(table.get("all_restarts", table.get("restarts", 0))),
            changed=str(table.get("changed", "")),
            changed_at=float(table.get("changed_at", 0)),
            init=str(table.get("init", "")),
            available=_parse_available(table.get("available")),
            proven=_parse_good_version(table),
            steady=_parse_good_version(steady_table),
            pin_hash=parse_hash(table.get("pin_hash")),
            proven_hash=parse_hash(table.get("proven_hash")),
            steady_hash=parse_hash(table.get("steady_hash")),
            targets={
                str(name): str(target) for name, target in dict(table.get("targets", {})).items()
            },
            released=tuple(str(release) for release in table.get("released", [])),
            repeats_release_hook=table.get("repeats_release_hook") is True,
            fallback=from_plain(table["fallback"], LocalFallback, thing="fallback")
            if "fallback" in table
            else None,
            left=_parse_leftover_files(table.get("left")),
            good=_parse_good_states(table, choice),
            has_served=_has_served(table),
            turn_round=int(table.get("turn_round", 0)),
            holds_turn=table.get("holds_turn") is True,
            good_secrets={
                str(name): float(stamp)
                for name, stamp in dict(table.get("good_secrets", {})).items()
            },
            good_secrets_basis=str(table.get("good_secrets_basis", "")),
            unchecked_release=_parse_unchecked_release(table),
        )


RUN_FIELDS: Final = frozenset(run_field.name for run_field in fields(RunRecord))


def _parse_good_version(table: Mapping[str, Any]) -> int | None:
    """Return the last good configuration version, or None.

    Older supervisors did not record it. In their records, a version that was serving counts as
    good.
    """
    if "proven" in table:
        version = int(table["proven"])
        return None if version == NO_GOOD_VERSION else version
    return int(table["revision"]) if table.get("serving") is True else None


def _parse_unchecked_release(table: Mapping[str, Any]) -> str:
    """Read `unchecked_release`. Only supervisors that do not check exposed ports omit the key."""
    if "unchecked_release" in table:
        return str(table["unchecked_release"])
    run = RunRecord.parse(table)
    if run.release is None or not run.was_ready:
        return ""
    return run.release.release or ""


def _has_served(table: Mapping[str, Any]) -> bool:
    """Read `has_served`, or infer it from any sign of success in an older record."""
    if "has_served" in table:
        return table["has_served"] is True
    return (
        table.get("serving") is True
        or _parse_good_version(table) is not None
        or any(f"{key}_release" in table for key in GOOD_STATE_KEYS)
    )


GOOD_STATE_KEYS: Final = ("served", "steady")


def _serialize_good_states(good: GoodStates) -> dict[str, object]:
    """Serialize the good states.

    Each release is a top-level value so that it stays installed (see hart/installed/pins.py).
    """
    table: dict[str, object] = {}
    for key, state in zip(GOOD_STATE_KEYS, (good.last_serving, good.last_stable), strict=True):
        table[f"{key}_release"] = state.release if state else None
        table[f"{key}_spec"] = state.spec if state else None
    return table


def _parse_good_states(table: Mapping[str, Any], choice: ReleaseChoice | None) -> GoodStates:
    """Parse the good states. Older supervisors recorded only `base`, during a trial."""
    states = {
        key: GoodState(
            Ident.parse_full(str(table[f"{key}_release"])), str(table.get(f"{key}_spec", ""))
        )
        for key in GOOD_STATE_KEYS
        if f"{key}_release" in table
    }
    if states or choice is None or choice.fallback_release is None:
        return GoodStates(last_serving=states.get("served"), last_stable=states.get("steady"))
    return GoodStates(last_serving=GoodState(choice.fallback_release))


def _parse_available(table: Any) -> ChannelHead | None:
    if not isinstance(table, Mapping):
        return None
    release = Ident.parse_full(str(table.get("release")))
    return ChannelHead(
        release=release,
        channel=str(table.get("channel", "")),
        seen_at=float(table.get("seen_at", 0)),
    )


def _parse_leftover_files(table: Any) -> LeftFiles | None:
    if not isinstance(table, Mapping):
        return None
    return LeftFiles(
        release=Ident.parse_full(str(table.get("release"))),
        example_file=str(table.get("first")),
        description=str(table.get("names")),
    )


def read_record(directory: Path, name: str) -> ServiceRecord:
    """Read a record. If it is corrupt, keep it as `.broken` and return the backup."""
    record, error_message = recover_record(directory, name)
    if error_message:
        _keep_copy(directory / f"{name}.toml", BROKEN_SUFFIX)
    return replace(record, lost="") if error_message else record


def recover_record(directory: Path, name: str) -> tuple[ServiceRecord, str]:
    """Return a service's record (empty if missing) and a description of any error.

    This function never raises, because a corrupt file must affect only its own service.
    """
    path = directory / f"{name}.toml"
    try:
        return _load_record(path), ""
    except FileNotFoundError:
        return ServiceRecord(rendered=_read_rendered_paths(directory, name)), ""
    except (InputError, TypeError, ValueError, OSError) as error:
        message = f"cannot read the service record {path}: {_describe_error(error)}"
    try:
        backup = _load_record(path.with_suffix(PREVIOUS_SUFFIX))
    except InputError, TypeError, ValueError, OSError:
        return ServiceRecord(lost=message), message
    return backup, f"{message}; using the previous version of the record"


def _load_record(path: Path) -> ServiceRecord:
    return ServiceRecord.parse(path.read_text(), thing=str(path))


def _describe_error(error: Exception) -> str:
    if isinstance(error, OSError):
        return (error.strerror or str(error)).lower()
    return error.cause if isinstance(error, InputError) else "the file is corrupt"


def write_record(
    directory: Path, name: str, record: ServiceRecord, *, durable: bool = True
) -> None:
    """Write a record and keep the previous one as the backup.

    If `durable` is false, a power failure may bring back the previous record, but never leaves a
    partial one.
    """
    make_dirs(directory, mode=0o700)
    _keep_copy(directory / f"{name}.toml", PREVIOUS_SUFFIX)
    write_atomic(directory / f"{name}.toml", record.render().encode(), mode=0o600, durable=durable)


def repair_record(directory: Path, name: str, record: ServiceRecord) -> None:
    """Replace a corrupt record with the recovered one.

    The corrupt file is kept as `.broken`, and the backup is left unchanged.
    """
    _keep_copy(directory / f"{name}.toml", BROKEN_SUFFIX)
    write_atomic(directory / f"{name}.toml", record.render().encode(), mode=0o600)


def _keep_copy(path: Path, suffix: str) -> None:
    with suppress(OSError):  # The copy is optional, and the file may not exist yet.
        path.with_suffix(suffix).unlink(missing_ok=True)
        os.link(path, path.with_suffix(suffix))


def remove_record(directory: Path, name: str) -> None:
    """Remove the record of an unloaded service."""
    record, _ = recover_record(directory, name)
    if rendered := record.rendered:
        write_atomic(
            directory / f"{name}{RENDERED_SUFFIX}",
            dumps({"rendered": list(rendered)}).encode(),
            mode=0o600,
        )
    with translate_os_errors(directory):
        for suffix in (".toml", PREVIOUS_SUFFIX, CONFIGS_SUFFIX):
            (directory / f"{name}{suffix}").unlink(missing_ok=True)


def _read_rendered_paths(directory: Path, name: str) -> tuple[str, ...]:
    with suppress(InputError, OSError, ValueError):
        table = loads((directory / f"{name}{RENDERED_SUFFIX}").read_text(), thing=name)
        return tuple(str(path) for path in table.get("rendered", []))
    return ()


def recorded_services(directory: Path) -> list[str]:
    """Return the names of the services that have a record."""
    with suppress(OSError):
        return sorted(
            file.stem
            for file in directory.iterdir()
            if file.suffix == ".toml" and not file.name.startswith(".")
        )
    return []
