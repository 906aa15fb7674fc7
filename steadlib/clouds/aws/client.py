"""An asynchronous client for AWS APIs.

This is the only module that imports aiobotocore. It does so on the first call.

- Credentials, profiles and endpoints are resolved as in the AWS tools, from the environment,
  `~/.aws`, the container, the instance role and AWS_ENDPOINT_URL.
- The region defaults to the one in the AWS settings, and then to the instance's region.
- botocore retries throttled and failed calls, and slows down as throttling increases. Remaining
  failures are raised as Stead errors (see errors.py).
- `call_counts` counts the calls per IAM permission, including retries.
"""

from __future__ import annotations

import asyncio
import os
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from functools import partial
from typing import Any, Final

from msgspec import Struct

from steadlib.about import advise_extra
from steadlib.background import import_in_thread, run_in_thread
from steadlib.clouds.aws.errors import (
    build_denial,
    classify_call_error,
    get_iam_action,
    translate_error,
)
from steadlib.clouds.aws.metadata import Metadata
from steadlib.errors import SteadError, UnavailableError, UsageError
from steadlib.limits import AWS_READ_TIMEOUT_S

AWS_CONNECT_S: Final = 5.0
# The number of attempts for a throttled or failed call. With backoff, they take about half a
# minute.
MAX_ATTEMPTS: Final = 5
PAGE_SIZE: Final = 1000  # Instances per page. AWS throttles unpaginated calls sooner.
# The credentials of an assumed role are renewed this long before they expire.
ROLE_RENEWAL_MARGIN_S: Final = 300.0
CREDENTIALS_HINT: Final = (
    "attach an IAM role to the instance, or set AWS_PROFILE or AWS_ACCESS_KEY_ID"
)


class CallTarget(Struct, frozen=True, kw_only=True):
    """The region and the role to assume for a call. Empty fields select the host's own."""

    region: str = ""
    role: str = ""  # The role's ARN.
    external_id: str = ""


DEFAULT_TARGET: Final = CallTarget()


class Aws:
    """The AWS clients of one process, cached by service and `CallTarget`. Close it after use.

    If `signs` is false, the clients do not look up credentials and therefore do not contact the
    metadata service. Only `endpoint`, `knows_region` and `parse_response` work in that mode, and
    they need an explicit region.
    """

    def __init__(
        self,
        environ: Mapping[str, str] = os.environ,
        metadata: Metadata | None = None,
        *,
        signs: bool = True,
    ) -> None:
        self._environ = environ
        self._signs = signs
        self.metadata = metadata or Metadata(environ)
        self.call_counts: Counter[str] = Counter()
        self._session: Any = None
        self._clients: dict[tuple[str, CallTarget], Any] = {}
        # Clients with expired credentials that may still have calls in flight.
        self._expired_clients: list[Any] = []
        # The Unix time at which each assumed role's credentials expire.
        self._role_expiry: dict[CallTarget, float] = {}
        self._own_region = ""
        self._session_lock = asyncio.Lock()

    async def close(self) -> None:
        clients = [*self._clients.values(), *self._expired_clients]
        self._clients.clear()
        self._expired_clients.clear()
        for client in clients:
            await client.close()

    async def region(self) -> str:
        """Return this host's region.

        Raise UnavailableError if neither the settings nor the instance metadata provide it.
        """
        if not self._own_region:
            session = await self._get_session()
            with translate_settings_errors(await import_in_thread("botocore.exceptions")):
                # botocore itself reads only AWS_DEFAULT_REGION.
                configured = self._environ.get("AWS_REGION") or session.get_config_variable(
                    "region"
                )
            try:
                self._own_region = configured or (await self.metadata.identity()).region
            except SteadError as error:
                error.next = f"set AWS_REGION; or {error.next}" if error.next else "set AWS_REGION"
                raise
        return self._own_region

    async def call(
        self, service: str, operation: str, *, at: CallTarget = DEFAULT_TARGET, **parameters: Any
    ) -> dict[str, Any]:
        """Call an operation by its name in the AWS API.

        An example is `call("ec2", "DescribeInstances", InstanceIds=[…])`.
        """
        client = await self._get_client(service, at)
        return await self._call_and_translate_errors(
            client, operation, partial(_get_operation_method(client, operation), **parameters)
        )

    async def iter_pages(
        self, service: str, operation: str, *, at: CallTarget = DEFAULT_TARGET, **parameters: Any
    ) -> AsyncIterator[dict[str, Any]]:
        """Yield the pages of a paginated operation. Each page counts as one call."""
        client = await self._get_client(service, at)
        pages = aiter(client.get_paginator(_to_snake_case(operation)).paginate(**parameters))
        with suppress(StopAsyncIteration):
            while True:
                yield await self._call_and_translate_errors(client, operation, pages.__anext__)

    async def list_instances(
        self, filters: Sequence[Mapping[str, Any]], *, at: CallTarget = DEFAULT_TARGET
    ) -> list[dict[str, Any]]:
        """Return the EC2 instances that match the DescribeInstances filters."""
        pages = self.iter_pages(
            "ec2",
            "DescribeInstances",
            at=at,
            Filters=filters,
            PaginationConfig={"PageSize": PAGE_SIZE},
        )
        return [
            instance
            async for page in pages
            for reservation in page["Reservations"]
            for instance in reservation["Instances"]
        ]

    async def endpoint(self, service: str, at: CallTarget = DEFAULT_TARGET) -> str:
        """Return the endpoint URL of a service, which the settings may override."""
        client = await self._get_client(service, at)
        url: str = client.meta.endpoint_url
        return url

    async def credentials(self) -> Any:
        """Return this host's credentials for signing with botocore, or raise DeniedError."""
        session = await self._get_session()
        exceptions = await import_in_thread("botocore.exceptions")
        try:
            resolved = await session.get_credentials()
            frozen = await resolved.get_frozen_credentials() if resolved is not None else None
        except (exceptions.BotoCoreError, OSError, TimeoutError) as error:
            raise build_denial("AWS credentials", str(error), CREDENTIALS_HINT) from None
        if frozen is None:
            raise build_denial("AWS credentials", "not found on this host", CREDENTIALS_HINT)
        return frozen

    async def knows_region(self, region: str) -> bool:
        """Return whether botocore lists the region in any partition."""
        session = await self._get_session()
        for partition in session.get_available_partitions():
            if region in await session.get_available_regions("sts", partition):
                return True
        return False

    async def parse_response(
        self,
        service: str,
        operation: str,
        status: int,
        headers: Mapping[str, str],
        body: bytes,
        *,
        target: CallTarget = DEFAULT_TARGET,
    ) -> dict[str, Any]:
        """Parse the response to a request that was not sent through `call`.

        Raise UnavailableError if it is not a valid AWS response.
        """
        client = await self._get_client(service, target)
        parsers = await import_in_thread("botocore.parsers")
        shape = client.meta.service_model.operation_model(operation).output_shape
        try:
            parsed = parsers.create_parser("query").parse(
                {"status_code": status, "headers": headers, "body": body}, shape
            )
        except parsers.ResponseParserError as error:
            raise UnavailableError(
                f"AWS {service}:{operation}", f"returned an invalid response: {error}"
            ) from None
        return dict(parsed)

    async def _call_and_translate_errors(
        self, client: Any, operation: str, call: Any
    ) -> dict[str, Any]:
        exceptions = await import_in_thread("botocore.exceptions")
        parsers = await import_in_thread("botocore.parsers")
        permission = get_iam_action(client.meta.service_model.signing_name, operation)
        self.call_counts[permission] += 1
        try:
            response: dict[str, Any] = await call()
        except StopAsyncIteration:
            self.call_counts[permission] -= 1  # A paginator sends no request after its last page.
            raise
        except exceptions.ClientError as error:
            self.call_counts[permission] += _count_retries(error.response)
            details = error.response.get("Error", {})
            status = int(error.response.get("ResponseMetadata", {}).get("HTTPStatusCode", 400))
            raise translate_error(
                permission,
                str(details.get("Code", "")),
                str(details.get("Message", "")),
                status=status,
            ) from None
        except exceptions.ParamValidationError as error:
            raise UsageError(f"AWS {permission}", str(error)) from None
        except (
            exceptions.NoCredentialsError,
            exceptions.PartialCredentialsError,
            exceptions.CredentialRetrievalError,
        ) as error:
            if isinstance(error, exceptions.NoCredentialsError):
                # A client looks for credentials only once, and waits just a second for the instance
                # role. One that has found none has no connections, and is replaced.
                self._clients = {
                    key: cached for key, cached in self._clients.items() if cached is not client
                }
                await client.close()
            raise build_denial(
                f"AWS {permission}", f"this host has no credentials: {error}", CREDENTIALS_HINT
            ) from None
        except parsers.ResponseParserError:
            cause = "the response is not a valid AWS response and may have come from a proxy"
            raise UnavailableError(
                f"AWS {permission}", cause, next="check HTTPS_PROXY and AWS_ENDPOINT_URL"
            ) from None
        except (exceptions.BotoCoreError, OSError, TimeoutError) as error:
            cause = str(error) or type(error).__name__
            raise UnavailableError(
                f"AWS {permission}",
                cause,
                next="stead aws doctor",
                recovery=classify_call_error(error),
            ) from None
        self.call_counts[permission] += _count_retries(response)
        return response

    async def _get_session(self) -> Any:
        if self._session is None:
            try:
                module = await import_in_thread("aiobotocore.session")
            except ImportError:
                raise UsageError(
                    "AWS", "the AWS client library is not installed", next=advise_extra("aws")
                ) from None
            session = module.get_session()
            with translate_settings_errors(await import_in_thread("botocore.exceptions")):
                # Use a thread, because loading the table of regions and endpoints takes 0.2 s.
                await run_in_thread(
                    partial(session.get_component("data_loader").load_data, "endpoints"),
                    name="AWS regions",
                    nice=0,
                )
            self._session = session
        return self._session

    async def _get_client(self, service: str, call_target: CallTarget) -> Any:
        if call_target.role and self._needs_role_renewal(call_target):
            # The replaced clients may have calls in flight, so they stay open until the next
            # renewal. Close those that the previous renewal replaced.
            previously_expired = self._expired_clients
            stale_keys = [(name, target) for name, target in self._clients if target == call_target]
            self._expired_clients = [self._clients.pop(key) for key in stale_keys]
            for client in previously_expired:
                await client.close()
        if (service, call_target) not in self._clients:
            new_client = await self._create_client(service, call_target)
            # Another task may have created the client in the meantime.
            if self._clients.setdefault((service, call_target), new_client) is not new_client:
                await new_client.close()
        return self._clients[service, call_target]

    def _needs_role_renewal(self, target: CallTarget) -> bool:
        now = datetime.now(UTC).timestamp()  # noqa: TID251  AWS expiry times are wall-clock times
        return self._role_expiry.get(target, 0.0) < now + ROLE_RENEWAL_MARGIN_S

    async def _create_client(self, service: str, target: CallTarget) -> Any:
        session = await self._get_session()
        config = await import_in_thread("aiobotocore.config")
        region = target.region or await self.region()
        role_credentials = await self._assume_role(target, region) if target.role else {}
        signing_options: dict[str, Any] = {}
        if not self._signs:
            botocore = await import_in_thread("botocore")
            signing_options["signature_version"] = botocore.UNSIGNED
        options = config.AioConfig(
            connect_timeout=AWS_CONNECT_S,
            read_timeout=AWS_READ_TIMEOUT_S,
            retries={"mode": "adaptive", "total_max_attempts": MAX_ATTEMPTS},
            user_agent_extra="stead",
            **signing_options,
        )

        def create_in_thread() -> Any:
            return asyncio.run(
                session.create_client(
                    service, region_name=region, config=options, **role_credentials
                ).__aenter__()
            )

        async with self._session_lock:  # botocore sessions are not thread-safe.
            # Loading a service model of up to 4 MB of JSON would block the event loop. A thread can
            # create the client, because it opens connections only later.
            with translate_settings_errors(await import_in_thread("botocore.exceptions")):
                return await run_in_thread(create_in_thread, name=f"AWS {service}", nice=0)

    async def _assume_role(self, target: CallTarget, region: str) -> dict[str, str]:
        external = {"ExternalId": target.external_id} if target.external_id else {}
        try:
            response = await self.call(
                "sts",
                "AssumeRole",
                at=CallTarget(region=region),
                RoleArn=target.role,
                RoleSessionName="stead",
                **external,
            )
        except SteadError as error:
            error.next = (
                f"allow sts:AssumeRole on {target.role}, both in the caller's policy and in the "
                "role's trust policy"
            )
            raise
        credentials = response["Credentials"]
        self._role_expiry[target] = credentials["Expiration"].timestamp()
        return {
            "aws_access_key_id": credentials["AccessKeyId"],
            "aws_secret_access_key": credentials["SecretAccessKey"],
            "aws_session_token": credentials["SessionToken"],
        }


def get_target_from_arn(name: str) -> CallTarget:
    """Return a target for the region in an ARN, or the default target for any other name."""
    # An ARN has the form arn:PARTITION:SERVICE:REGION:ACCOUNT:RESOURCE.
    if name.startswith("arn:") and name.count(":") >= 5:
        return CallTarget(region=name.split(":")[3])
    return DEFAULT_TARGET


def with_aws[Result](work: Callable[[Aws], Awaitable[Result]]) -> Result:
    """Run `work` with a temporary AWS client in a new event loop, and return its result."""

    async def main() -> Result:
        aws = Aws()
        try:
            return await work(aws)
        finally:
            await aws.close()

    return asyncio.run(main())


@contextmanager
def translate_settings_errors(exceptions: Any) -> Iterator[None]:
    """Translate the errors that botocore raises while it reads the AWS settings.

    Raise DeniedError if credentials cannot be fetched, and UsageError otherwise.
    """
    try:
        yield
    except (exceptions.PartialCredentialsError, exceptions.CredentialRetrievalError) as error:
        raise build_denial("AWS credentials", str(error), CREDENTIALS_HINT) from None
    except (exceptions.BotoCoreError, ValueError) as error:
        raise UsageError(
            "AWS settings", str(error), next="check the AWS_* variables and ~/.aws/config"
        ) from None


def _count_retries(response: Mapping[str, Any]) -> int:
    """Return the number of retries that botocore recorded in a response."""
    return int(response.get("ResponseMetadata", {}).get("RetryAttempts", 0))


def _get_operation_method(client: Any, operation: str) -> Any:
    return getattr(client, _to_snake_case(operation))


def _to_snake_case(operation: str) -> str:
    from botocore import xform_name

    name: str = xform_name(operation)
    return name
