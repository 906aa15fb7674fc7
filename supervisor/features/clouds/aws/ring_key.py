"""Share the ring key, which encrypts the traffic between supervisors, through Parameter Store.

Hosts read the key when they first start. The first host of a new ring creates it.
"""

from __future__ import annotations

import asyncio
from typing import Final

from steadlib.clouds.aws.client import Aws
from steadlib.errors import NotFoundError, SteadError

# The number of read attempts. A newly created parameter is not immediately visible on every AWS
# server.
READ_ATTEMPTS: Final = 10
RETRY_DELAY_S: Final = 1.0
# The error codes that mean that another host created the parameter first.
ALREADY_CREATED_CODES: Final = frozenset({"ParameterAlreadyExists", "TooManyUpdates"})


async def get_or_create_key(
    aws: Aws, name: str, new_value: str = "", *, retry_delay_s: float = RETRY_DELAY_S
) -> str:
    """Return the value of a parameter, creating it with the value `new_value` if it is missing.

    The value is always read back and may differ from `new_value`. Several hosts can start at the
    same time, and AWS accepts only one of their writes.
    """
    for attempts_left in reversed(range(READ_ATTEMPTS)):
        try:
            response = await aws.call("ssm", "GetParameter", Name=name, WithDecryption=True)
            return str(response["Parameter"]["Value"])
        except NotFoundError:
            if not new_value or not attempts_left:
                raise
        try:
            # Without Overwrite, this call never replaces an existing parameter.
            await aws.call("ssm", "PutParameter", Name=name, Value=new_value, Type="SecureString")
        except SteadError as error:
            if error.data.get("code") not in ALREADY_CREATED_CODES:
                raise
            await asyncio.sleep(retry_delay_s)
    raise AssertionError  # Unreachable, because the last attempt returns or raises.
