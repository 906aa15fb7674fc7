"""Read security groups, S3 buckets, IAM roles and RDS instances for package checks.

A package check compares the attributes ("facts") of a resource with expected values. All API calls
in this module are read-only.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Final, Protocol

from hart.checks.core.compare import ERROR
from steadlib.errors import SteadError

WORLD_CIDRS: Final = ("0.0.0.0/0", "::/0")
ALL_PROTOCOLS: Final = "-1"  # The value of IpProtocol in a rule that covers every protocol.
NOT_FOUND_CODES: Final = frozenset(
    {
        "NoSuchBucket",
        "NoSuchEntity",
        "DBInstanceNotFound",
        "DBInstanceNotFoundFault",
        "InvalidGroup.NotFound",
    }
)
NOT_CONFIGURED_CODES: Final = frozenset(
    {"NoSuchBucketPolicy", "ServerSideEncryptionConfigurationNotFoundError"}
)


class Caller(Protocol):
    async def call(self, service: str, operation: str, **parameters: Any) -> dict[str, Any]: ...


async def read_facts(aws: Caller, kind: str, name: str) -> Mapping[str, object]:
    """Return the facts about a resource that a check compares, or an `error` entry."""
    try:
        return await READERS[kind](aws, name)
    except SteadError as error:
        if error.data.get("code") in NOT_FOUND_CODES:
            return {"exists": False}
        return {ERROR: error.describe()}


async def read_security_group(aws: Caller, name: str) -> Mapping[str, object]:
    """Return the facts about the security group with this name or ID."""
    key = "group-id" if name.startswith("sg-") else "group-name"
    filters = [{"Name": key, "Values": [name]}]
    response = await aws.call("ec2", "DescribeSecurityGroups", Filters=filters)
    groups = response["SecurityGroups"]
    if not groups:
        return {"exists": False}
    if len(groups) > 1:
        group_ids = ", ".join(group["GroupId"] for group in groups)
        return {
            ERROR: (
                f"{len(groups)} security groups have this name; use one of their IDs: {group_ids}"
            )
        }
    return {
        "exists": True,
        "vpc": groups[0].get("VpcId", ""),
        "open_to_world": list_open_ports(groups[0]),
    }


def list_open_ports(group: Mapping[str, Any]) -> list[str]:
    """Return the ports that a security group opens to every address.

    The entries look like `443`, `8000-8100`, `53/udp` or `all`.
    """
    exposed = []
    for rule in group["IpPermissions"]:
        sources = [
            *(ip_range["CidrIp"] for ip_range in rule.get("IpRanges", ())),
            *(ip_range["CidrIpv6"] for ip_range in rule.get("Ipv6Ranges", ())),
        ]
        if not any(source in WORLD_CIDRS for source in sources):
            continue
        protocol = rule["IpProtocol"]
        low, high = rule.get("FromPort"), rule.get("ToPort")
        if protocol == ALL_PROTOCOLS or low is None:
            ports = "all"
        elif low == high:
            ports = str(low)
        else:
            ports = f"{low}-{high}"
        exposed.append(ports if protocol in ("tcp", ALL_PROTOCOLS) else f"{ports}/{protocol}")
    return sorted(set(exposed))


async def read_bucket(aws: Caller, name: str) -> Mapping[str, object]:
    versioning = await aws.call("s3", "GetBucketVersioning", Bucket=name)
    policy = await call_or_empty(aws.call("s3", "GetBucketPolicyStatus", Bucket=name))
    acl = await aws.call("s3", "GetBucketAcl", Bucket=name)
    encryption = await call_or_empty(aws.call("s3", "GetBucketEncryption", Bucket=name))
    rules = encryption.get("ServerSideEncryptionConfiguration", {}).get("Rules", [])
    algorithm = rules[0]["ApplyServerSideEncryptionByDefault"]["SSEAlgorithm"] if rules else ""
    has_public_policy = policy.get("PolicyStatus", {}).get("IsPublic", False)
    return {
        "exists": True,
        "versioning": versioning.get("Status") == "Enabled",
        "public": has_public_policy or is_public_acl(acl["Grants"]),
        "encryption": algorithm,
    }


def is_public_acl(grants: Iterable[Mapping[str, Any]]) -> bool:
    """Return whether an ACL grants access to everyone or to all authenticated AWS users."""
    return any(
        grant["Grantee"].get("URI", "").endswith(("/AllUsers", "/AuthenticatedUsers"))
        for grant in grants
    )


async def call_or_empty(call: Awaitable[dict[str, Any]]) -> dict[str, Any]:
    """Await an S3 call, returning an empty response if the bucket lacks that setting."""
    try:
        return await call
    except SteadError as error:
        if error.data.get("code") in NOT_CONFIGURED_CODES:
            return {}
        raise


async def read_role(aws: Caller, name: str) -> Mapping[str, object]:
    """Return the facts about an IAM role, including the names of its attached policies.

    AWS allows at most 20 attached policies, so the response needs no pagination.
    """
    response = await aws.call("iam", "ListAttachedRolePolicies", RoleName=name)
    return {
        "exists": True,
        "policies": [policy["PolicyName"] for policy in response["AttachedPolicies"]],
    }


async def read_database(aws: Caller, name: str) -> Mapping[str, object]:
    response = await aws.call("rds", "DescribeDBInstances", DBInstanceIdentifier=name)
    (instance,) = response["DBInstances"]
    return {
        "exists": True,
        "status": instance["DBInstanceStatus"],
        "engine": instance["Engine"],
        "public": instance["PubliclyAccessible"],
        "encrypted": instance["StorageEncrypted"],
        "multi_az": instance["MultiAZ"],
    }


READERS: Final[Mapping[str, Callable[[Caller, str], Awaitable[Mapping[str, object]]]]] = {
    "aws_security_group": read_security_group,
    "aws_s3_bucket": read_bucket,
    "aws_iam_role": read_role,
    "aws_rds_instance": read_database,
}
