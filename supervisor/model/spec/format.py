"""Read a stored spec that may contain values unknown to this host.

A spec is the TOML file that describes the desired state of a service.
`ServiceSpec.parse` strictly validates user input. A stored spec has already been validated, but it
may come from a newer version of Stead or name a time zone that this host no longer has. An unknown
value affects only its own field, so a stopped service stays stopped and other services keep their
group, binds and limits.

- An unknown choice in a field of `SAFE_FALLBACKS` is replaced by the fallback listed there. An
  unknown update condition or policy value also disables updates.
- Any other unreadable value is omitted, and `unreadable_reason` explains why the service must not
  be started.
- The original value is kept in `ServiceSpec.other`, so that a newer version still finds it after
  the spec is rewritten.
- An unknown time zone is accepted here and checked when the job is due (see
  steadlib/schedules/schedule.py).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from enum import StrEnum
from typing import Any, Final

from hart.runtime.resource_limits import LIMITS
from hart.toml import dumps, loads
from steadlib.errors import InputError
from steadlib.schedules.schedule import OPTION_KEYS, TRIGGER_KEYS, Overlap
from supervisor.model.spec.spec import (
    SPEC_KEYS,
    BindingMode,
    Condition,
    ServiceSpec,
    Strategy,
    Topology,
)
from supervisor.model.spec.update_policy import POLICY_KEYS

SAFE_FALLBACKS: Final[Mapping[str, StrEnum]] = {
    "topology": Topology.LEADER,  # At most one member is the leader.
    "update_strategy": Strategy.NONE,  # The release never changes automatically.
    "update_condition": Condition.LATEST,  # Updates are also disabled.
    "binding_mode": BindingMode.STRICT,  # The service starts only with all of its binds.
    "overlap": Overlap.SKIP,  # Two runs never overlap.
}


def read_spec(text: str, *, subject: str) -> ServiceSpec:
    """Parse a stored spec, replacing unknown values.

    Raise FormatError if the text is not TOML or lacks a valid package ident or name.
    """
    try:
        return ServiceSpec.parse(text, thing=subject)
    except InputError as error:
        table = loads(text, thing=subject)
        effective = effective_table(table)
        try:
            spec = ServiceSpec.parse(dumps(effective), thing=subject)
        except InputError:
            raise error from None
    # `spec.other` holds the fields that are written back to the file without being interpreted.
    originals = {
        key: value
        for key, value in table.items()
        if key in SPEC_KEYS and effective.get(key) != value
    }
    if spec.schedule is not None and "time_zone" in originals:
        # Put the real time zone back in place of the placeholder from `effective_value`.
        spec = replace(spec, schedule=replace(spec.schedule, time_zone=originals.pop("time_zone")))
    return replace(spec, other={**spec.other, **originals})


def effective_table(table: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields with their effective values."""
    effective = {
        key: value if key not in SPEC_KEYS else effective_value(key, value)
        for key, value in table.items()
    }
    has_unknown_condition = effective.get("update_condition") != table.get("update_condition")
    policy = table.get("update")
    has_unreadable_policy = False
    if isinstance(policy, Mapping):
        dropped_keys = policy.keys() - effective["update"].keys()
        has_unreadable_policy = bool(POLICY_KEYS & dropped_keys)
    if has_unknown_condition or has_unreadable_policy:
        effective["update_strategy"] = str(Strategy.NONE)
    effective = {key: value for key, value in effective.items() if value is not None}
    if TRIGGER_KEYS & effective.keys():
        return effective
    # The options of a schedule are invalid without the schedule itself.
    return {key: value for key, value in effective.items() if key not in OPTION_KEYS}


def effective_value(key: str, value: Any) -> Any:
    """Return the effective value of a field, or None if it is unreadable."""
    if key in SAFE_FALLBACKS and isinstance(value, str):
        fallback = SAFE_FALLBACKS[key]
        known_choices = set(type(fallback))
        if value not in known_choices:
            return str(fallback)
    if key == "time_zone" and isinstance(value, str) and not is_valid_alone(key, value):
        return "UTC"  # This is a placeholder until the spec has been parsed.
    if key == "update" and isinstance(value, Mapping):
        return {name: item for name, item in value.items() if is_valid_alone(key, {name: item})}
    if key == "limits" and isinstance(value, Mapping):
        # This version cannot enforce limits that were added later.
        value = {name: item for name, item in value.items() if name in LIMITS}
    if key == "load_balancers" and isinstance(value, list):
        # The service can still run behind the load balancers that this version supports.
        return [balancer for balancer in value if is_valid_alone(key, [balancer])]
    return value if key in ("ident", "name") or is_valid_alone(key, value) else None


def is_valid_alone(key: str, value: object) -> bool:
    """Return whether a field is valid in an otherwise minimal spec."""
    # A schedule option, such as the time zone, is valid only together with a schedule.
    required_fields: dict[str, object] = {"cron": "0 0 * * *"} if key in OPTION_KEYS else {}
    if key == "aws_role":
        required_fields["isolate"] = True
    try:
        ServiceSpec.parse(
            dumps({"ident": "stead/some", **required_fields, key: value}), thing="spec"
        )
    except InputError:
        return False
    return True


def unknown_values(spec: ServiceSpec) -> dict[str, Any]:
    """Return the fields whose values this version does not understand."""
    return {key: value for key, value in spec.other.items() if key in SPEC_KEYS}


def unreadable_reason(spec: ServiceSpec) -> str:
    """Return why a service with this spec must not be started, or "" if it may be."""
    unreadable = [
        f"{key} = {value!r}"
        for key, value in sorted(unknown_values(spec).items())
        if effective_value(key, value) is None
    ]
    return f"this version of Stead cannot read {' and '.join(unreadable)}" if unreadable else ""


def unknown_values_warning(spec: ServiceSpec) -> str:
    """Return a warning about unknown values, or "" if there are none."""
    if reason := unreadable_reason(spec):
        return (
            f"{reason}: the service will not start until you fix the spec file or run a version of "
            "Stead that can read it"
        )
    unsupported: list[str] = []
    suffix = ""
    for key, value in sorted(unknown_values(spec).items()):
        effective = effective_value(key, value)
        if isinstance(value, Mapping):
            unsupported += [f"{key}.{name}" for name in value if name not in effective]
        elif effective != value:
            unsupported.append(f"{key} = {value!r} (using {effective})")
        else:  # The value is valid, so it is the update strategy that `effective_table` overrode.
            suffix = "; updates are disabled"
    if not unsupported:
        return ""
    return (
        "only partially applied: this version of Stead does not support "
        f"{', '.join(unsupported)}{suffix}"
    )
