"""Call `DescribeInstances` without botocore, so that `--join ec2:…` needs no `aws` extra.

Credentials come from the environment or the instance's role. If a profile or an unsupported AWS
setting is present, this module makes no call, and the caller falls back to the full client.

The caller also falls back if the response is anything but a complete list. The full client then
repeats the call and explains any error.
"""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import json
import re
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from random import Random
from typing import Any, Final
from urllib.parse import quote, urlencode, urlsplit
from xml.etree.ElementTree import Element, ParseError, fromstring

from msgspec import Struct

from steadlib.clouds.aws.metadata import Metadata
from steadlib.clouds.aws.request import request
from steadlib.errors import SteadError
from steadlib.http.proxy import choose_proxy
from steadlib.limits import AWS_READ_TIMEOUT_S, MIB
from steadlib.recovery import Recovery, classify_status

# The maximum size of one page. A thousand instances take about 8 MB.
EC2_RESPONSE_MAX: Final = 32 * MIB
PAGE_SIZE: Final = 1000  # Instances per page. AWS throttles unpaginated calls sooner.
RETRY_DELAYS_S: Final = (0.3, 0.9)  # The average delay before each retry.
FORM_CONTENT_TYPE: Final = "application/x-www-form-urlencoded; charset=utf-8"
ROLE_CREDENTIALS_PATH: Final = "meta-data/iam/security-credentials/"
# The variables whose effect on this call is fully implemented here.
SUPPORTED_VARIABLES: Final = frozenset(
    {
        "AWS_ACCESS_KEY_ID",
        "AWS_SECRET_ACCESS_KEY",
        "AWS_SESSION_TOKEN",
        "AWS_REGION",
        "AWS_DEFAULT_REGION",
        "AWS_CA_BUNDLE",
        "AWS_ENDPOINT_URL",
        "AWS_ENDPOINT_URL_EC2",
        "AWS_CONFIG_FILE",
        "AWS_SHARED_CREDENTIALS_FILE",
        "AWS_EC2_METADATA_SERVICE_ENDPOINT",
        "AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE",
        "AWS_EC2_METADATA_DISABLED",
    }
)
CONFIG_FILES: Final = {
    "AWS_CONFIG_FILE": "~/.aws/config",
    "AWS_SHARED_CREDENTIALS_FILE": "~/.aws/credentials",
    "BOTO_CONFIG": "~/.boto",
}
# Regions whose endpoints are under amazonaws.com, such as `ap-southeast-2` or `us-gov-west-1`.
REGION: Final = re.compile(
    r"(af|ap|ca|eu|il|me|mx|sa|us)-(gov-)?(north|south|east|west|central)+-[0-9]{1,2}"
)


class Credentials(Struct, frozen=True, kw_only=True):
    key: str
    secret: str
    token: str = ""


def has_only_supported_settings(environ: Mapping[str, str]) -> bool:
    """Return whether this module supports all the AWS settings that are present."""
    if any(
        name.startswith("AWS_") and name not in SUPPORTED_VARIABLES
        for name, value in environ.items()
        if value
    ):
        return False
    files = [Path(environ.get(name) or default) for name, default in CONFIG_FILES.items()]
    # A file may be unreadable, or there may be no home directory.
    with suppress(OSError, RuntimeError):
        return not any(path.stat().st_size for path in map(Path.expanduser, files) if path.exists())
    return False


async def describe_instances(
    environ: Mapping[str, str],
    metadata: Metadata,
    region: str,
    filters: Sequence[Mapping[str, Sequence[str]]],
) -> tuple[list[dict[str, Any]] | None, int]:
    """Return the matching instances and the number of API calls made.

    Each instance has the fields needed to identify ring members. None in place of the list means
    that the caller must use the full client.
    """
    calls = 0
    with suppress(SteadError, OSError, ValueError, KeyError):
        if not has_only_supported_settings(environ):
            return None, calls
        region = (
            region
            or environ.get("AWS_REGION")
            or environ.get("AWS_DEFAULT_REGION")
            or (await metadata.identity()).region
        )
        url = _choose_endpoint(environ, region)
        if url is None:
            return None, calls
        credentials = await _fetch_credentials(environ, metadata)
        body = encode_request(filters)
        ca_file = environ.get("AWS_CA_BUNDLE") or environ.get("REQUESTS_CA_BUNDLE") or ""
        proxy = choose_proxy(url, environ)
        for wait_s in (*RETRY_DELAYS_S, None):  # None marks the last attempt.
            calls += 1
            now_s = time.time()  # noqa: TID251  AWS compares the time with its own clock
            headers = sign(credentials, urlsplit(url).netloc, region, body, now_s)
            status, response = await request(
                "POST",
                f"{url}/",
                headers,
                body,
                timeout_s=AWS_READ_TIMEOUT_S,
                limit=EC2_RESPONSE_MAX,
                ca_file=ca_file,
                proxy=proxy,
            )
            if status == 200:
                return parse_response(response), calls
            # EC2 also returns 503 when it throttles a call.
            is_transient = classify_status(status) is Recovery.TRANSIENT
            if not is_transient or wait_s is None:
                break
            await asyncio.sleep(wait_s * Random().uniform(0.5, 1.5))  # noqa: S311  jitter
    return None, calls


def _choose_endpoint(environ: Mapping[str, str], region: str) -> str | None:
    """Return the URL of the EC2 endpoint, or None if only the full client can handle it."""
    url = environ.get("AWS_ENDPOINT_URL_EC2") or environ.get("AWS_ENDPOINT_URL")
    url_has_path = bool(urlsplit(url or "").path.strip("/"))  # `sign` assumes the path `/`.
    is_endpoint_known = bool(url or REGION.fullmatch(region))
    if url_has_path or not is_endpoint_known:
        return None
    return (url or f"https://ec2.{region}.amazonaws.com").rstrip("/")


async def _fetch_credentials(environ: Mapping[str, str], metadata: Metadata) -> Credentials:
    """Return the credentials, or raise KeyError or SteadError if there are none."""
    if key := environ.get("AWS_ACCESS_KEY_ID"):
        return Credentials(
            key=key,
            secret=environ["AWS_SECRET_ACCESS_KEY"],
            token=environ.get("AWS_SESSION_TOKEN", ""),
        )
    role = (await metadata.get(ROLE_CREDENTIALS_PATH) or "").partition("\n")[0]
    document = json.loads(await metadata.get(f"{ROLE_CREDENTIALS_PATH}{role}") or "{}")
    return Credentials(
        key=document["AccessKeyId"], secret=document["SecretAccessKey"], token=document["Token"]
    )


def encode_request(filters: Sequence[Mapping[str, Sequence[str]]]) -> bytes:
    """Return the form-encoded request body."""
    fields: dict[str, object] = {
        "Action": "DescribeInstances",
        "Version": "2016-11-15",
        "MaxResults": str(PAGE_SIZE),
    }
    for number, entry in enumerate(filters, 1):
        fields[f"Filter.{number}.Name"] = entry["Name"]
        fields |= {
            f"Filter.{number}.Value.{index}": value
            for index, value in enumerate(entry["Values"], 1)
        }
    return urlencode(fields, quote_via=quote).encode()


def sign(
    credentials: Credentials, host: str, region: str, body: bytes, now_s: float
) -> dict[str, str]:
    """Return Signature Version 4 headers for a POST to EC2 at the Unix time `now_s`."""
    timestamp = datetime.fromtimestamp(now_s, UTC).strftime("%Y%m%dT%H%M%SZ")
    headers = {"content-type": FORM_CONTENT_TYPE, "host": host, "x-amz-date": timestamp}
    if credentials.token:
        headers["x-amz-security-token"] = credentials.token
    signed_headers = ";".join(headers)
    date = timestamp[:8]
    scope = f"{date}/{region}/ec2/aws4_request"
    lines = "".join(f"{name}:{value}\n" for name, value in headers.items())
    canonical = f"POST\n/\n\n{lines}\n{signed_headers}\n{hashlib.sha256(body).hexdigest()}"
    string_to_sign = (
        f"AWS4-HMAC-SHA256\n{timestamp}\n{scope}\n{hashlib.sha256(canonical.encode()).hexdigest()}"
    )
    signing_key = f"AWS4{credentials.secret}".encode()
    for part in scope.split("/"):
        signing_key = hmac.digest(signing_key, part.encode(), "sha256")
    signature = hmac.digest(signing_key, string_to_sign.encode(), "sha256").hex()
    authorization = (
        f"AWS4-HMAC-SHA256 Credential={credentials.key}/{scope}, SignedHeaders={signed_headers}, "
        f"Signature={signature}"
    )
    return {**headers, "authorization": authorization}


def parse_response(body: bytes) -> list[dict[str, Any]] | None:
    """Parse a response into instances with botocore's field names.

    Return None if there are more pages or the response is not from EC2.
    """

    def read_fields(element: Element, **names: str) -> dict[str, str]:
        """Return the text at each XML path under the keyword's name, omitting empty fields."""
        return {name: text for name, path in names.items() if (text := element.findtext(path))}

    def parse_interface(element: Element) -> dict[str, Any]:
        addresses = [
            read_fields(address, Ipv6Address="{*}ipv6Address")
            for address in element.iterfind("{*}ipv6AddressesSet/{*}item")
        ]
        return {
            "Attachment": {
                "DeviceIndex": int(element.findtext("{*}attachment/{*}deviceIndex") or 0)
            },
            "Ipv6Addresses": addresses,
        }

    try:
        root = fromstring(body)  # noqa: S314  the XML comes from AWS
    except ParseError:
        return None
    if not root.tag.endswith("DescribeInstancesResponse") or root.findtext("{*}nextToken"):
        return None
    return [
        {
            **read_fields(
                instance,
                InstanceId="{*}instanceId",
                PrivateIpAddress="{*}privateIpAddress",
                PublicIpAddress="{*}ipAddress",
            ),
            **read_fields(instance, Ipv6Address="{*}ipv6Address"),
            "State": read_fields(instance, Name="{*}instanceState/{*}name"),
            "Tags": [
                {"Key": tag.findtext("{*}key"), "Value": tag.findtext("{*}value")}
                for tag in instance.iterfind("{*}tagSet/{*}item")
            ],
            "NetworkInterfaces": [
                parse_interface(interface)
                for interface in instance.iterfind("{*}networkInterfaceSet/{*}item")
            ],
        }
        for instance in root.iterfind("{*}reservationSet/{*}item/{*}instancesSet/{*}item")
    ]
