"""Parse the join rules, which admit hosts by their AWS identity.

A rules file looks like this:

    [[host]]
    account = "123456789012"        # Required.
    role = "stead-host"             # For aws-sts. A rule without a role is for aws-instance.
    auto-scaling-group = "web-*"    # `*` matches any characters.
    tags = { ring = "prod" }
    lookup-role = "arn:aws:iam::…"  # The role for reading instance tags in another account.

    [certificates]                  # For aws-instance: AWS's RSA-2048 certificate per region.
    eu-west-1 = '''-----BEGIN CERTIFICATE-----…'''

A host is admitted if it meets every condition of at least one rule. A rule must name more than the
account, or any program in that account could obtain the ring key. A host's attributes always come
from AWS, never from the host itself.

A rule for aws-sts must name a role, because anyone who can assume another role in the account could
choose a session name that looks like an instance ID.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final

from msgspec import Struct, field

from hart.config.toml_lines import find_key_lines, find_line
from hart.toml import loads
from steadlib.errors import FormatError, LimitError
from steadlib.limits import JOIN_RULES_BYTES
from steadlib.spelling import did_you_mean

JOIN_RULES_MAX: Final = 100
# The body is {"text": file content, "by": author, "at": time in seconds}.
DOCUMENT: Final = "ring/join-rules"
_CERTIFICATE: Final = re.compile(
    r"\s*-----BEGIN CERTIFICATE-----[A-Za-z0-9+/=\s]+-----END CERTIFICATE-----\s*"
)
_ACCOUNT: Final = re.compile(r"[0-9]{12}")  # For example, `123456789012`.
_REGION: Final = re.compile(r"[a-z]{2,5}(?:-[a-z]+)+-[0-9]{1,2}")  # For example, `eu-west-1`.
_ROLE: Final = re.compile(r"[\w+=,.@*-]{1,64}", re.ASCII)  # An IAM role name, such as `web-*`.
# For example, `arn:aws:iam::123456789012:role/stead-host`.
_ROLE_ARN: Final = re.compile(r"arn:aws[a-z-]*:iam::[0-9]{12}:role/[\w+=,.@/-]+", re.ASCII)


class HostRule(Struct, frozen=True, kw_only=True):
    """One `[[host]]` rule. An empty field matches any value."""

    line: int
    account: str
    role: str = ""
    group: str = ""
    tags: Mapping[str, str] = field(default_factory=dict)
    lookup_role: str = ""

    @property
    def needs_tags(self) -> bool:
        return bool(self.group or self.tags)


class JoinRules(Struct, frozen=True, kw_only=True):
    """A parsed rules file. `certificates` is indexed by region."""

    hosts: Sequence[HostRule] = ()
    certificates: Mapping[str, str] = field(default_factory=dict)


# --- Parsing


def read_rules(text: str, *, subject: str = "join rules", is_new: bool = False) -> JoinRules:
    """Parse a rules file.

    Raise FormatError, which names the line and field, or LimitError if the file is invalid.

    If `is_new` is true, also reject values that can never match a host. This check is skipped for a
    stored file so that its other rules keep working.
    """
    data = loads(text, thing=subject, limit=JOIN_RULES_BYTES)
    lines = find_key_lines(text)

    def build_error(cause: str, *path: str | int) -> FormatError:
        line = find_line(lines, path) or 1
        return FormatError(subject, f"line {line}: {cause}", line=line)

    for name in data:
        if name not in ("host", "certificates"):
            raise build_error(
                f"unknown key {name}{did_you_mean(name, ['host', 'certificates'])}; "
                "a rule begins with [[host]]",
                name,
            )
    hosts = data.get("host", [])
    if not isinstance(hosts, list) or not all(isinstance(table, dict) for table in hosts):
        raise build_error("host is not a list of rules; a rule begins with [[host]]", "host")
    if len(hosts) > JOIN_RULES_MAX:
        raise LimitError(subject, f"has more than {JOIN_RULES_MAX} rules")
    certificates = data.get("certificates", {})
    if not isinstance(certificates, dict):
        raise build_error("certificates is not a table", "certificates")
    for region, certificate in certificates.items():
        if not isinstance(certificate, str) or not _CERTIFICATE.fullmatch(certificate):
            raise build_error(
                f"{region} is not a certificate that begins with -----BEGIN CERTIFICATE-----",
                "certificates",
                region,
            )
    if is_new:
        _refuse_unmatchable(hosts, certificates, build_error)
    return JoinRules(
        hosts=tuple(
            _parse_rule(table, find_line(lines, ("host", rule_index)) or 1, rule_index, build_error)
            for rule_index, table in enumerate(hosts)
        ),
        certificates=certificates,
    )


def _refuse_unmatchable(
    hosts: Sequence[Mapping[str, Any]], regions: Iterable[str], build_error: Any
) -> None:
    for region in regions:
        if not _REGION.fullmatch(region):
            raise build_error(
                f"{region} is not a valid region name, such as eu-west-1", "certificates", region
            )
    for rule_index, table in enumerate(hosts):
        for name, value in table.items():
            if cause := _explain_unmatchable(name, value):
                raise build_error(f"{name} {cause}", "host", rule_index, name)


def _explain_unmatchable(name: str, value: object) -> str:
    """Return the reason why a value can never match, or an empty string if it can.

    Type errors are reported elsewhere.
    """
    if not isinstance(value, str) or name not in ("role", "auto-scaling-group"):
        return ""
    if value != value.strip():
        return f"has leading or trailing whitespace: use {value.strip()}"
    if name == "role" and _ROLE_ARN.fullmatch(value):
        return f"is an ARN: use only the role name, {value.rpartition('/')[2]}"
    return "is not a valid role name" if name == "role" and not _ROLE.fullmatch(value) else ""


# The `HostRule` attribute for each string key in a rule.
RULE_ATTRIBUTES: Final = {
    "account": "account",
    "role": "role",
    "auto-scaling-group": "group",
    "lookup-role": "lookup_role",
}


def _parse_rule(table: Mapping[str, Any], line: int, rule_index: int, build_error: Any) -> HostRule:
    values: dict[str, Any] = {}
    for name, value in table.items():
        key_path = ("host", rule_index, name)
        if name == "tags":
            if not isinstance(value, dict) or not all(
                isinstance(tag_value, str) and tag_value for tag_value in value.values()
            ):
                raise build_error(
                    'tags must be a table of strings, such as { ring = "prod" }', *key_path
                )
            values["tags"] = value
        elif name not in RULE_ATTRIBUTES:
            raise build_error(
                f"unknown key {name}{did_you_mean(name, [*RULE_ATTRIBUTES, 'tags'])}", *key_path
            )
        elif not isinstance(value, str) or not value:
            hint = ": put the value in quotes" if isinstance(value, int) else ""
            raise build_error(f"{name} must be a non-empty string{hint}", *key_path)
        else:
            values[RULE_ATTRIBUTES[name]] = value
    if not _ACCOUNT.fullmatch(values.get("account", "")):
        if "account" in values:
            cause = "account must be a 12-digit AWS account ID"
        else:
            cause = "account is missing"
        raise build_error(cause, "host", rule_index, "account")
    if "lookup_role" in values and not _ROLE_ARN.fullmatch(values["lookup_role"]):
        raise build_error("lookup-role must be a role ARN", "host", rule_index, "lookup-role")
    if not {"role", "group"} & values.keys() and not values.get("tags"):
        raise build_error(
            "the rule would admit the whole account: add role, auto-scaling-group or tags",
            "host",
            rule_index,
        )
    return HostRule(line=line, **values)
