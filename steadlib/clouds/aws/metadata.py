"""Read this instance's identity and scheduled events from the metadata service (IMDSv2).

IMDSv1 is never used, because any program that forwards requests could read credentials from it. The
endpoint is chosen as in the AWS tools (AWS_EC2_METADATA_SERVICE_ENDPOINT). A token is valid for six
hours and is renewed when the service rejects it.

Stead contacts the service only if the user chose an AWS option, so hosts without the service or in
other clouds never query it.
"""

from __future__ import annotations

import asyncio
import json
import os
from collections.abc import Mapping
from typing import Final

from msgspec import Struct

from steadlib.clouds.aws.request import request
from steadlib.errors import FormatError, UnavailableError
from steadlib.http.network_error import describe_network_error
from steadlib.limits import KIB
from steadlib.recovery import Recovery, classify_status

METADATA_TIMEOUT_S: Final = 2.0  # The request timeout. A response usually takes a millisecond.
METADATA_TRIES: Final = 3  # The service is briefly unavailable while an instance starts.
METADATA_MAX: Final = 64 * KIB  # The maximum size of one value. User data is at most 16 KiB.
IPV4_ENDPOINT: Final = "http://169.254.169.254"
IPV6_ENDPOINT: Final = "http://[fd00:ec2::254]"
TOKEN_TTL_S: Final = 21_600  # The longest token lifetime that the service allows.
HOP_LIMIT_HINT: Final = (
    "in a container the instance's hop limit must be 2:"
    " aws ec2 modify-instance-metadata-options --http-put-response-hop-limit 2 --instance-id ID"
)


class InstanceIdentity(Struct, frozen=True, kw_only=True):
    """The fields of this instance's signed identity document."""

    instance: str
    account: str
    region: str
    zone: str
    address: str  # The private IPv4 address, or empty in an IPv6-only subnet.
    started: str = ""  # The time of the last start, in ISO 8601 format.


def get_endpoint(environ: Mapping[str, str]) -> str:
    """Return the endpoint that the AWS tools would use.

    Raise UnavailableError if the metadata service is disabled.
    """
    if environ.get("AWS_EC2_METADATA_DISABLED", "").lower() == "true":
        raise UnavailableError(
            "instance metadata",
            "is disabled by AWS_EC2_METADATA_DISABLED",
            next="unset this variable if the host is an EC2 instance",
        )
    mode = environ.get("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "").lower()
    default = IPV6_ENDPOINT if mode == "ipv6" else IPV4_ENDPOINT
    return (environ.get("AWS_EC2_METADATA_SERVICE_ENDPOINT") or default).rstrip("/")


def read_identity(text: str) -> InstanceIdentity:
    """Parse an identity document, or raise FormatError if it is invalid."""
    try:
        document = json.loads(text)
        return InstanceIdentity(
            instance=str(document["instanceId"]),
            account=str(document["accountId"]),
            region=str(document["region"]),
            zone=str(document["availabilityZone"]),
            address=str(document.get("privateIp") or ""),
            started=str(document.get("pendingTime") or ""),
        )
    except ValueError, KeyError, TypeError, AttributeError, RecursionError:
        # The document may come from an untrusted source.
        raise FormatError(
            "instance identity document",
            "is not valid: expected a JSON object with the instance, account, region and zone",
        ) from None


class Metadata:
    """A client for the instance metadata service."""

    def __init__(self, environ: Mapping[str, str] = os.environ) -> None:
        self._environ = environ
        self._token = ""
        self._identity: InstanceIdentity | None = None

    @property
    def cached_identity(self) -> InstanceIdentity | None:
        """The cached identity, or None if it has not been fetched yet."""
        return self._identity

    async def identity(self) -> InstanceIdentity:
        """Return this instance's identity, which is cached because it never changes."""
        if self._identity is None:
            text = await self.get("dynamic/instance-identity/document")
            self._identity = read_identity(text or "")
        return self._identity

    async def get(self, path: str) -> str | None:
        """Return the value at a path such as `meta-data/spot/instance-action`.

        Return None if there is no such value. Raise UnavailableError if the service does not
        respond.
        """
        base_url = get_endpoint(self._environ)
        for _ in range(2):  # Retry once with a new token.
            if not self._token:
                self._token = await self._new_token(base_url)
            status, text = await self._request(
                "GET", f"{base_url}/latest/{path}", {"X-aws-ec2-metadata-token": self._token}
            )
            if status != 401:
                break
            self._token = ""  # The token has expired, or the instance was restored from an image.
        if status == 404:
            return None
        if status != 200:
            raise UnavailableError(
                "instance metadata",
                f"{base_url} returned HTTP {status} for {path}",
                next=HOP_LIMIT_HINT if status == 401 else "",
            )
        return text

    async def _new_token(self, base_url: str) -> str:
        status, text = await self._request(
            "PUT",
            f"{base_url}/latest/api/token",
            {"X-aws-ec2-metadata-token-ttl-seconds": str(TOKEN_TTL_S)},
        )
        if status == 403:
            raise UnavailableError(
                "instance metadata",
                "is disabled for this instance",
                next=(
                    "aws ec2 modify-instance-metadata-options --http-endpoint enabled "
                    "--instance-id ID"
                ),
            )
        if status != 200 or not text:
            raise UnavailableError(
                "instance metadata",
                f"{base_url} returned no token (HTTP {status}): it does not support IMDSv2, which "
                "Stead requires",
            )
        return text

    async def _request(self, method: str, url: str, headers: Mapping[str, str]) -> tuple[int, str]:
        problem = ""
        for _ in range(METADATA_TRIES):
            is_refused = False
            try:
                status, data = await request(
                    method, url, headers, timeout_s=METADATA_TIMEOUT_S, limit=METADATA_MAX + 1
                )
                if len(data) > METADATA_MAX:
                    raise FormatError(
                        "instance metadata", f"{url} is longer than {METADATA_MAX} bytes"
                    )
                if classify_status(status) is not Recovery.TRANSIENT:
                    return status, data.decode(errors="replace")
                problem = f"returned HTTP {status}"
            except TimeoutError:
                problem = f"did not respond within {METADATA_TIMEOUT_S:g} s"
            except OSError as error:
                problem = f"cannot be reached: {describe_network_error(error)}"
                is_refused = isinstance(error, ConnectionRefusedError)
            await asyncio.sleep(METADATA_TIMEOUT_S / 10)
        advice = f"check that this is an EC2 instance; {HOP_LIMIT_HINT}"
        # The firewall rules of stead/aws/role_access.py may have rejected the connection.
        if os.geteuid() != 0 and is_refused:
            advice = (
                "run the command as root, because the host may restrict metadata access to root; "
                f"otherwise {advice}"
            )
        raise UnavailableError(
            "instance metadata", f"{url.partition('/latest')[0]} {problem}", next=advice
        )
