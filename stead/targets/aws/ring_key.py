"""Update the copy of the ring key in Parameter Store, with which new instances join the ring."""

from __future__ import annotations

from collections.abc import Collection
from contextlib import closing

from hart.keys.format import parse_key
from stead.aws.template.options import name_ring_key_parameter
from stead.files.fleet_file import FleetFile
from stead.targets.aws.account import Account
from steadlib.errors import ConflictError, DeniedError, NotFoundError


def update_ring_key(
    fleet: FleetFile, key: str, *, known_keys: Collection[str], has_join_rules: bool
) -> None:
    """Store `key` in place of one of `known_keys`, the names of the ring's keys so far.

    Storing the present key again proves that the user will be able to store the next one.
    """
    name = name_ring_key_parameter(fleet.name)
    manual_steps = (
        "or run stead ring expel --keep-tokens HOST, and store the output of "
        f"stead ring key export {fleet.name} where new instances read it"
    )
    try:
        with closing(Account(fleet)) as account:
            parameter = account.find_parameter(name)
            if parameter is None and has_join_rules:
                return  # New instances get the key from a member.
            if parameter is None:
                raise NotFoundError(
                    f"the parameter {name}",
                    f"is not in {account}, so new instances would not get the next ring key",
                    next=f"correct the region; {manual_steps}",
                )
            if str(parse_key(parameter["Value"], thing=name).key) not in known_keys:
                raise ConflictError(
                    f"the parameter {name}",
                    f"has the key of another ring in {account}",
                    next=f"correct the region; {manual_steps}",
                )
            account.call(
                "ssm", "PutParameter", Name=name, Value=key, Type="SecureString", Overwrite=True
            )
    except DeniedError as error:
        error.next = (
            f"a removed host's ring key must be replaced in {name}, so log in to AWS with "
            f"ssm:GetParameter and ssm:PutParameter for it; {manual_steps}"
        )
        raise
