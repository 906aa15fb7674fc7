"""Parse join rules and match them against the AWS identity of a host.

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
from enum import StrEnum
from fnmatch import fnmatchcase
from glob import escape
from typing import Any, Final

from msgspec import Struct, field

from hart.config.toml_lines import find_key_lines, find_line
from hart.toml import loads
from steadlib.errors import DeniedError, FormatError, LimitError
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


class ProofKind(StrEnum):
    """The method by which a host proved its identity."""

    STS = "aws-sts"  # A request to AWS STS, signed with the credentials of the host's role.
    DOCUMENT = "aws-instance"  # The EC2 instance identity document, signed by AWS.


class HostIdentity(Struct, frozen=True, kw_only=True):
    """The identity of a host according to AWS.

    An empty attribute has not been proved. `tags` is None until the tags have been fetched.
    `single_use_until` is set for a proof that could have been copied. Such a proof admits only one
    host and is valid until that Unix time.
    """

    proof: ProofKind
    account: str
    region: str = ""
    role: str = ""
    instance_id: str = ""
    tags: Mapping[str, str] | None = None
    auto_scaling_group: str = ""  # The Auto Scaling group, which is fetched together with the tags.
    single_use_until: float | None = None

    @property
    def description(self) -> str:
        host = self.instance_id or "a host"
        role_suffix = f" with role {self.role}" if self.role else ""
        return f"{host} of account {self.account}{role_suffix}"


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


def explain_mismatch(rule: HostRule, identity: HostIdentity) -> str:
    """Return the reason why an identity fails a rule, or an empty string if it matches."""
    tags = identity.tags or {}
    if bool(rule.role) != (identity.proof is ProofKind.STS):
        specifies = "specifies a role" if rule.role else "specifies no role"
        return f"the rule {specifies}, so it does not apply to {identity.proof}"
    if identity.account != rule.account:
        return f"the account is {identity.account}, not {rule.account}"
    conditions = [
        ("role", rule.role, identity.role),
        ("Auto Scaling group", rule.group, identity.auto_scaling_group),
    ]
    conditions += [(f"tag {name}", value, tags.get(name, "")) for name, value in rule.tags.items()]
    for label, pattern, actual in conditions:
        if pattern and not (actual and _matches_glob(pattern, actual)):
            return f"the {label} is {actual or 'unknown'}, not {pattern}"
    return ""


def find_candidate_rules(rules: Iterable[HostRule], identity: HostIdentity) -> list[HostRule]:
    """Return the rules that could match once the host's tags are known.

    Raise DeniedError with the reasons if there are none.
    """
    return _require_matching_rules(
        rules, identity, lambda rule: explain_mismatch(_without_tags(rule), identity)
    )


def require_matching_rule(rules: Iterable[HostRule], identity: HostIdentity) -> HostRule:
    """Return the first matching rule, or raise DeniedError with the reasons why none match."""
    matches = _require_matching_rules(
        rules, identity, lambda rule: explain_mismatch(rule, identity)
    )
    return matches[0]


def _require_matching_rules(
    rules: Iterable[HostRule], identity: HostIdentity, find_mismatch: Any
) -> list[HostRule]:
    reasons = [(rule, find_mismatch(rule)) for rule in rules]
    matches = [rule for rule, reason in reasons if not reason]
    if not matches:
        details = "; ".join(f"line {rule.line}: {reason}" for rule, reason in reasons[:5])
        suffix = f" ({details})" if details else ""
        raise DeniedError(
            identity.description, f"matches no join rule{suffix}", next="stead ring join-rules show"
        )
    return matches


def _without_tags(rule: HostRule) -> HostRule:
    return HostRule(line=rule.line, account=rule.account, role=rule.role)


def _matches_glob(pattern: str, text: str) -> bool:
    """Match a pattern in which `*` is the only wildcard."""
    return fnmatchcase(text, "*".join(map(escape, pattern.split("*"))))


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
