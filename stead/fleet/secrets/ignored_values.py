"""Refuse a variable STEAD_SECRET_NAME that would have no effect, because the secret has a value.

The command cannot decrypt a stored value, so one of its readers compares the two.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from msgspec.structs import replace

from stead.fleet.fleet_file import to_variable
from stead.fleet.ring import Ring
from stead.fleet.secrets.actions import NewValue
from stead.fleet.secrets.inputs import Inputs
from stead.fleet.secrets.plan import SecretPlan
from stead.fleet.secrets.sources import obtain_value
from steadlib.errors import ConflictError, SteadError
from supervisor.features.fleet.secrets.messages import CompareFleetSecret, hash_value


def find_ignored_values(
    ring: Ring, plan: SecretPlan, *, is_dry_run: bool
) -> Iterator[ConflictError]:
    """Yield an error for each variable that is not known to be the secret's value afterwards."""
    inputs, new_values = plan.inputs, {value.name: value for value in plan.list_new_values()}
    for name in sorted(inputs.supplied_secrets.difference(inputs.rotated_secrets)):
        keys = inputs.fleet.secrets[name].keys
        supplied = NewValue(name=name, first_key=keys[0], may_generate=False)
        if name in new_values:  # It gets the variable's value, unless a backup has the former one.
            values = (
                obtain_value(inputs.fleet, needed, can_prompt=False)
                for needed in (new_values[name], supplied)
            )
            is_equal: bool | None = len(set(values)) == 1
        elif any(map(inputs.find_secret, keys)):
            is_equal = _compare(ring, inputs, supplied)
        else:
            continue
        if is_equal is None and is_dry_run and _has_reader_socket(inputs, name):
            continue  # A dry run may lack the right to ask, or precede that host's upgrade.
        if not is_equal:
            variable = to_variable(name)
            cause = f"has another value than {variable}"
            if is_equal is None:
                cause = f"has a value, which no reachable reader can compare with {variable}"
            advice = f"to replace it, add --rotate {name}; to keep it, unset {variable}"
            yield ConflictError(f"secret {name}", cause, next=advice)


def _compare(ring: Ring, inputs: Inputs, supplied: NewValue) -> bool | None:
    """Return whether a secret has its variable's value, or None if no reader can tell."""
    for key in inputs.fleet.secrets[supplied.name].keys:
        stored = inputs.find_secret(key)
        reader = inputs.choose_contact(
            inputs.sockets.intersection(stored.readers if stored else ())
        )
        if reader is None:
            continue
        with suppress(SteadError):  # For example, the reader has an earlier version of Stead.
            needed = replace(supplied, first_key=key)
            digest = hash_value(obtain_value(inputs.fleet, needed, can_prompt=False))
            request = CompareFleetSecret(group=key.group, key=key.key, digest=digest)
            return ring.send_to(reader, request)
    return None


def _has_reader_socket(inputs: Inputs, name: str) -> bool:
    stored = filter(None, map(inputs.find_secret, inputs.fleet.secrets[name].keys))
    return any(inputs.sockets.intersection(secret.readers) for secret in stored)
