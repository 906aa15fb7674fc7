"""Match a host's AWS identity against the join rules (supervisor/ring/admission/core/rules.py)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from fnmatch import fnmatchcase
from glob import escape
from typing import Any

from msgspec import Struct

from steadlib.errors import DeniedError
from supervisor.ring.admission.core.rules import HostRule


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
