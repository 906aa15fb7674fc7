"""Warn about a variable STEAD_SECRET_NAME that has no effect, because the secret has a value.

The command cannot decrypt a stored value, so one of its readers compares the two.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

from stead.fleet.fleet_file import to_variable
from stead.fleet.ring import Ring
from stead.fleet.secrets.actions import NewValue
from stead.fleet.secrets.inputs import Inputs
from stead.fleet.secrets.plan import SecretPlan
from stead.fleet.secrets.sources import obtain_value
from steadlib.errors import SteadError
from supervisor.features.fleet.secrets.messages import CompareFleetSecret, hash_value


def describe_ignored_values(ring: Ring, plan: SecretPlan) -> Iterator[str]:
    used = {value.name for value in plan.list_new_values()}
    for name in sorted(plan.inputs.supplied_secrets - used):
        is_equal = _compare(ring, plan.inputs, name)
        if not is_equal:
            cause = "already has a value" if is_equal is None else "has another value"
            yield (
                f"{to_variable(name)} is not used, because the secret {name} {cause}; "
                f"next: to replace that, apply the file with --rotate {name}"
            )


def _compare(ring: Ring, inputs: Inputs, name: str) -> bool | None:
    """Return whether a secret has its variable's value, or None if no reader can tell."""
    for key in inputs.fleet.secrets[name].keys:
        stored = inputs.find_secret(key)
        reader = inputs.choose_contact(
            inputs.sockets.intersection(stored.readers if stored else ())
        )
        if reader is None:
            continue
        with suppress(SteadError):  # For example, the reader has an earlier version of Stead.
            needed = NewValue(name=name, first_key=key, may_generate=False)
            digest = hash_value(obtain_value(inputs.fleet, needed, can_prompt=False))
            request = CompareFleetSecret(group=key.group, key=key.key, digest=digest)
            return ring.send_to(reader, request)
    return None
