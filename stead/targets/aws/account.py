"""Call AWS with the user's credentials, in the account and the region of a fleet file."""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, Final

from stead.aws.fleet_roles import get_account
from stead.files.fleet_file import FleetFile
from steadlib.clouds.aws.client import Aws
from steadlib.clouds.aws.errors import (
    ACCESS_DENIED_CODES,
    EXPIRED_CODES,
    INVALID_CREDENTIALS_CODES,
)
from steadlib.errors import ConflictError, DeniedError, NotFoundError, SteadError, UsageError
from steadlib.recovery import THROTTLING_CODES

# Short operations end soon, and long ones must not use up the account's request rate.
FIRST_POLL_S, LONGEST_POLL_S = 0.25, 5.0
LOGIN_ADVICE: Final = "log in to AWS, as with aws sso login or AWS_PROFILE, and repeat the command"
NO_METADATA: Final = {"AWS_EC2_METADATA_DISABLED": "true"}


def poll(limit_s: float) -> Iterator[None]:
    """Yield at growing intervals. A loop that runs to its end has timed out."""
    deadline, interval_s = time.monotonic() + limit_s, FIRST_POLL_S
    yield
    while time.monotonic() < deadline:
        time.sleep(interval_s)
        interval_s = min(LONGEST_POLL_S, 1.5 * interval_s)
        yield


@contextmanager
def advise_caller() -> Iterator[None]:
    """Rewrite the advice of the client's errors, which is meant for a host and its IAM role."""
    try:
        yield
    except SteadError as error:
        code = error.data.get("code")
        if code in ACCESS_DENIED_CODES:
            error.cause = f"is denied: {error.data.get('why') or code}"
            error.next = (
                "use the policy in docs/reference/aws-permissions.md, and repeat the command"
            )
        elif code in THROTTLING_CODES:
            error.cause = "is throttled for this account and region, also after several attempts"
            error.next = "repeat the command to resume"
        elif code in EXPIRED_CODES | INVALID_CREDENTIALS_CODES:
            error.next = LOGIN_ADVICE
        elif isinstance(error, DeniedError):
            error.cause, error.next = error.cause.replace("this host", "this machine"), LOGIN_ADVICE
        elif "recovery" in error.data:  # The request got no response.
            error.next = "check this machine's network and AWS login, and repeat the command"
        raise


class Account:
    """A synchronous client. The constructor checks the account of the credentials."""

    def __init__(self, fleet: FleetFile) -> None:
        self.id = get_account(fleet)
        declared = {"AWS_REGION": fleet.aws.region} if fleet.aws and fleet.aws.region else {}
        # The region of a CI job's own instance says nothing about the fleet.
        self._aws = Aws({**os.environ, **NO_METADATA, **declared})
        self._runner, self._lock = asyncio.Runner(), threading.Lock()
        try:
            self.region = self._find_region(fleet)
            self._check_identity(fleet)
        except BaseException:
            self.close()
            raise

    def __str__(self) -> str:
        return f"account {self.id}, region {self.region}"

    def _find_region(self, fleet: FleetFile) -> str:
        try:
            return self.run(Aws.region)
        except UsageError:
            raise
        except SteadError:
            advice = 'add aws.region = "REGION" to [fleet], or set AWS_REGION'
            raise UsageError(fleet.source, "names no AWS region", next=advice) from None

    def _check_identity(self, fleet: FleetFile) -> None:
        actual = self.call("sts", "GetCallerIdentity")["Account"]
        if actual != self.id:
            raise ConflictError(
                fleet.source,
                f"is for the AWS account {self.id}, but your credentials belong to {actual}",
                next="set AWS_PROFILE to a profile of that account",
            )

    def close(self) -> None:
        with self._lock:
            self._runner.run(self._aws.close())
            self._runner.close()

    def run[T](self, work: Callable[[Aws], Coroutine[Any, Any, T]]) -> T:
        with self._lock, advise_caller():
            return self._runner.run(work(self._aws))

    def call(self, service: str, operation: str, **parameters: Any) -> dict[str, Any]:
        return self.run(lambda aws: aws.call(service, operation, **parameters))

    def read_pages(self, service: str, operation: str, key: str, **parameters: Any) -> list[Any]:
        """Return the items under `key` of all pages."""

        async def read(aws: Aws) -> list[Any]:
            pages = aws.iter_pages(service, operation, **parameters)
            return [item async for page in pages for item in page.get(key, ())]

        return self.run(read)

    def find_parameter(self, name: str) -> dict[str, Any] | None:
        """Return a parameter of Parameter Store with its decrypted `Value`, if it exists."""
        try:
            return dict(
                self.call("ssm", "GetParameter", Name=name, WithDecryption=True)["Parameter"]
            )
        except NotFoundError:
            return None
