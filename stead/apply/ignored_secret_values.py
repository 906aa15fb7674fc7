"""Refuse a variable STEAD_SECRET_NAME that would have no effect, because the secret has a value.

The command cannot decrypt a stored value, so one of its readers compares the two.

A *reader* is a host that can decrypt the secret, and receives only an encrypted hash. A secret's
`keys` are the configuration keys under which it is stored.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import batched
from typing import Final

from stead.apply.ring import Ring
from stead.apply.secret_sources import obtain_value
from stead.files.fleet_file import to_variable
from stead.plan.secrets.actions import NewValue
from stead.plan.secrets.inputs import Inputs
from stead.plan.secrets.plan import SecretPlan
from steadlib.errors import ConflictError, SteadError
from supervisor.fleet.secrets.messages import CompareFleetSecrets, hash_value

BATCH_SIZE: Final = 200  # This many comparisons fit into one request, even with long names.


def find_ignored_values(
    ring: Ring, plan: SecretPlan, *, is_dry_run: bool
) -> Iterator[ConflictError]:
    """Yield an error for each variable that is not known to be the secret's value afterwards."""
    inputs, new_values = plan.inputs, {value.name: value for value in plan.list_new_values()}
    supplied = {
        name: _read_variable(inputs, name)
        for name in sorted(inputs.supplied_secrets.difference(inputs.rotated_secrets))
        if name in new_values or any(map(inputs.find_secret, inputs.fleet.secrets[name].keys))
    }
    stored = {name: value for name, value in supplied.items() if name not in new_values}
    is_equal = _compare(ring, inputs, stored)
    for name, value in supplied.items():
        if name in new_values:  # It gets the variable's value, unless a backup has the former one.
            is_equal[name] = obtain_value(inputs.fleet, new_values[name], can_prompt=False) == value
        if name not in is_equal and is_dry_run and inputs.sockets & _list_readers(inputs, name):
            continue  # A dry run may lack the right to ask, or precede that host's upgrade.
        if not is_equal.get(name):
            variable = to_variable(name)
            cause = f"has another value than {variable}"
            advice = f"to replace it, add --rotate {name}; to keep it, unset {variable}"
            if name not in is_equal:
                cause = f"has a value, which no reachable reader can compare with {variable}"
                advice = (
                    f"to keep it, unset {variable} until a reader is reachable and upgraded; "
                    f"to replace it, add --rotate {name}"
                )
            yield ConflictError(f"secret {name}", cause, next=advice)


def _read_variable(inputs: Inputs, name: str) -> str:
    needed = NewValue(name=name, first_key=inputs.fleet.secrets[name].keys[0], may_generate=False)
    return obtain_value(inputs.fleet, needed, can_prompt=False)


def _list_readers(inputs: Inputs, name: str) -> set[str]:
    stored = filter(None, map(inputs.find_version, inputs.fleet.secrets[name].keys))
    return {reader for secret in stored for reader in secret.readers}


def _compare(ring: Ring, inputs: Inputs, values: Mapping[str, str]) -> dict[str, bool]:
    """Return whether each secret has its value, and omit those for which no reader can tell."""
    results: dict[str, bool] = {}
    unasked = {reader for name in values for reader in _list_readers(inputs, name)}
    while reader := inputs.choose_contact(unasked):
        unasked.remove(reader)
        names = {
            f"{key.group}/{key.stored_name}": name
            for name in values
            for key in inputs.fleet.secrets[name].keys
            if name not in results and (stored := inputs.find_version(key))
            if reader in stored.readers
        }
        with suppress(SteadError):  # For example, the reader has Stead 0.5.0.
            for locations in batched(names, BATCH_SIZE, strict=False):
                batch = {location: values[names[location]] for location in locations}
                reply = ring.send_to(reader, _build_request(inputs, reader, batch))
                for location in locations:
                    if location in reply:
                        results.setdefault(names[location], reply[location])
    return results


def _build_request(inputs: Inputs, reader: str, values: Mapping[str, str]) -> CompareFleetSecrets:
    from supervisor.gossip.keys.identity import seal_for  # This loads libsodium, which is slow.

    public_key = bytes.fromhex(inputs.state.facts.reader_keys[reader])
    digests = {
        location: seal_for(public_key, hash_value(value)) for location, value in values.items()
    }
    return CompareFleetSecrets(digests=digests)
