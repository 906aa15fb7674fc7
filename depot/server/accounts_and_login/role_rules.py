"""Rules that map AWS IAM roles to depot accounts.

A host's identity is established by AWS from the request's signature, never by the host's own claim.
AWS is contacted only if a rule matches both the depot address and the region in the request. A rule
may use `*` in the role name, because CloudFormation adds characters to the names it generates, but
not in the AWS account ID.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from glob import escape
from typing import Final

from msgspec import Struct

from steadlib.cli.duration import describe_duration
from steadlib.clouds.cloud import Caller
from steadlib.errors import DeniedError, UsageError

# The allowed clock skew between a host and the depot, including the request's transit time.
MAX_CLOCK_SKEW_S: Final = 300.0
# An AWS account ID such as `123456789012` (group `all`, for all of its roles), or a role ARN such
# as `arn:aws:iam::123456789012:role/optional/path/web-*`.
PRINCIPAL: Final = re.compile(
    r"(?P<all>[0-9]{12})|arn:aws[a-z-]*:iam::(?P<account>[0-9]{12}):role/(?:[\w+=,.@/-]+/)?(?P<role>[\w+=,.@*-]{1,64})",
    re.ASCII,
)
REGION: Final = re.compile(r"[a-z]{2,4}(-[a-z]+)+-[0-9]{1,2}")  # For example, `eu-west-1`.
# For example, `i-0123456789abcdef0`.
INSTANCE_ID: Final = re.compile(r"i-(?:[0-9a-f]{8}|[0-9a-f]{17})")
LIST_RULES_ADVICE: Final = "on the depot's host: stead depot aws-role list"


class RoleRule(Struct, frozen=True, kw_only=True):
    """A rule that lets hosts with an AWS role obtain tokens for a depot account.

    `principal` is a role ARN, or a 12-digit AWS account ID to match all of that account's roles.
    `address` is the address that the hosts use for this depot.
    """

    id: int
    principal: str
    account: str  # The depot account, not the AWS account.
    account_id: int
    regions: Sequence[str]
    address: str


def check_rule(principal: str, regions: Sequence[str]) -> None:
    """Raise UsageError if the principal or any of the regions is invalid."""
    if not PRINCIPAL.fullmatch(principal):
        advice = (
            "use arn:aws:iam::123456789012:role/NAME, where * matches any characters, or "
            "123456789012 for all roles of an account"
        )
        raise UsageError(
            f"AWS role {principal!r}", "is neither a role ARN nor an AWS account ID", next=advice
        )
    if principal.rpartition("/")[2].strip("*") == "":
        raise UsageError(
            f"AWS role {principal!r}",
            "matches every role in the AWS account",
            next="to allow every role, pass only the 12-digit account ID",
        )
    for region in regions:
        if not REGION.fullmatch(region):
            raise UsageError(
                f"region {region!r}", "is not a valid AWS region", next="for example eu-west-1"
            )


def select_applicable(
    rules: Sequence[RoleRule], address: str, proof: Mapping[str, object], now_s: float
) -> list[RoleRule]:
    """Return the rules that match a request's address and region, before AWS is contacted.

    Raise DeniedError if there are none, or if the signature's date is too far from the current
    time.
    """
    if not rules:
        raise _build_denied_error("no AWS role has access to this depot")
    address_rules = [rule for rule in rules if rule.address == address]
    if not address_rules:
        raise _build_denied_error(
            f"the request is signed for the depot {address[:255]!a}, and no rule of this depot has "
            "that address"
        )
    region = str(proof.get("region"))[:32]
    if not (candidates := [rule for rule in address_rules if region in rule.regions]):
        raise _build_denied_error(
            f"the request is signed for region {region!a}, which no rule allows"
        )
    try:
        signed_at = (
            datetime.strptime(str(proof.get("date")), "%Y%m%dT%H%M%SZ")
            .replace(tzinfo=UTC)
            .timestamp()
        )
    except ValueError:
        raise _build_denied_error("the request has no valid date") from None
    if abs(skew_s := now_s - signed_at) > MAX_CLOCK_SKEW_S:
        direction = "ago" if skew_s > 0 else "in the future"
        when = f"{describe_duration(round(abs(skew_s)))} {direction}"
        raise _build_denied_error(
            f"the request was signed {when} according to the depot's clock: "
            "check the clocks of both hosts (timedatectl)"
        )
    return candidates


def choose_rule(rules: Sequence[RoleRule], caller: Caller) -> RoleRule:
    """Return the first rule that matches the caller, or raise DeniedError."""
    matching_rule = next((rule for rule in rules if _matches(rule.principal, caller)), None)
    if matching_rule is None:
        description = (
            f"role {caller.role} of AWS account {caller.account}"
            if caller.role
            else f"{caller.arn}, which is not a role"
        )
        raise _build_denied_error(f"no rule matches {description}")
    return matching_rule


def _matches(principal: str, caller: Caller) -> bool:
    """Return whether a rule's principal matches the caller.

    Role paths are ignored, since AWS reports only the name, which is unique within an account.
    """
    parsed = PRINCIPAL.fullmatch(principal)
    if parsed is None or not caller.role:
        return False
    if parsed["all"]:
        return caller.account == parsed["all"]
    if caller.account != parsed["account"]:
        return False
    # Escape every wildcard except `*`.
    role_pattern = "*".join(map(escape, parsed["role"].split("*")))
    return fnmatchcase(caller.role, role_pattern)


def describe_host(caller: Caller) -> str:
    """Describe a host by its instance ID and role, for the audit trail."""
    if INSTANCE_ID.fullmatch(caller.session):
        return f"{caller.session} with role {caller.role}"
    return f"session {caller.session} with role {caller.role}"


def _build_denied_error(cause: str) -> DeniedError:
    return DeniedError("AWS role", cause, next=LIST_RULES_ADVICE, status=403)
