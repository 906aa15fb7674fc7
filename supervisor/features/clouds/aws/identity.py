"""Create and verify proofs of a host's AWS identity.

A host creates the proof. A ring member verifies it and looks up any instance attributes that the
join rules require.

Each proof includes a binding, a value that ties it to one purpose and one session, such as
obtaining the ring key in one handshake (see handshake.py).
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Final

from msgspec.structs import replace

from steadlib.clouds.aws import caller_identity
from steadlib.clouds.aws.client import Aws, CallTarget
from steadlib.clouds.aws.metadata import read_identity
from steadlib.errors import DeniedError, FormatError
from supervisor.features.clouds.aws.join.core.rule_matching import (
    HostIdentity,
    ProofKind,
    find_candidate_rules,
    require_matching_rule,
)
from supervisor.features.clouds.aws.join.core.selector import GROUP_TAG
from supervisor.features.clouds.aws.signed_document import ERROR_SUBJECT, parse_signed_document
from supervisor.ring.admission.core.rules import HostRule, JoinRules

# How long after an instance starts its identity document is accepted. This leaves time for a slow
# installation.
DOCUMENT_MAX_AGE_S: Final = 3600.0
# Matches an instance ID such as i-0123abcd.
_INSTANCE_ID_PATTERN: Final = re.compile(r"i-(?:[0-9a-f]{8}|[0-9a-f]{17})")
ACTIVE_STATES: Final = ("pending", "running")


class AwsIdentity:
    def __init__(self, aws: Aws) -> None:
        self._aws = aws

    async def prove(self, kind: str, binding: bytes) -> dict[str, object]:
        return await prove(self._aws, ProofKind(kind), binding)

    async def identify(
        self, rules: JoinRules, proof: Mapping[Any, Any], binding: bytes, now_s: float
    ) -> HostIdentity:
        return await identify(self._aws, rules, proof, binding, now_s)


async def prove(aws: Aws, proof: ProofKind, binding: bytes) -> dict[str, object]:
    """Create a proof of this host's identity for the session with the given binding.

    Raise DeniedError or UnavailableError if the proof cannot be created.
    """
    match proof:
        case ProofKind.STS:
            return {"kind": proof.value, **await caller_identity.sign(aws, binding)}
        case ProofKind.DOCUMENT:
            return {
                "kind": proof.value,
                "document": await aws.metadata.get("dynamic/instance-identity/rsa2048") or "",
            }


async def identify(
    aws: Aws, rules: JoinRules, proof: Mapping[Any, Any], binding: bytes, now_s: float
) -> HostIdentity:
    """Verify a proof, and return the host's identity if a join rule permits it.

    Raise DeniedError, FormatError, TrustError or UnavailableError otherwise.
    """
    if proof.get("kind") == ProofKind.DOCUMENT:
        identity = await asyncio.to_thread(
            identify_by_document, str(proof.get("document")), rules.certificates, now_s
        )
    elif any(rule.role for rule in rules.hosts):
        identity = await identify_by_signature(aws, proof, binding)
    else:  # Do not call AWS for a host that no rule could admit.
        raise DeniedError("join rules", f"no rule allows {ProofKind.STS}")
    return await admit(aws, rules.hosts, identity)


async def identify_by_signature(aws: Aws, proof: Mapping[Any, Any], binding: bytes) -> HostIdentity:
    """Verify a signed `sts:GetCallerIdentity` request and return the signer's identity."""
    caller = await caller_identity.verify(aws, proof, binding)
    # EC2 uses the instance ID as the session name of an instance's role.
    instance = caller.session if _INSTANCE_ID_PATTERN.fullmatch(caller.session) else ""
    return HostIdentity(
        proof=ProofKind.STS,
        account=caller.account,
        region=caller.region,
        role=caller.role,
        instance_id=instance,
    )


def identify_by_document(text: str, certificates: Mapping[str, str], now_s: float) -> HostIdentity:
    """Verify a signed instance identity document and return the identity that it contains."""
    signed = parse_signed_document(text)
    document = read_identity(signed.text.decode(errors="replace"))
    if document.region not in certificates:
        raise DeniedError(
            document.instance, f"the join rules have no certificate for region {document.region}"
        )
    signed.verify(certificates[document.region])
    try:
        expires_at = datetime.fromisoformat(document.started).timestamp() + DOCUMENT_MAX_AGE_S
    except ValueError:
        raise FormatError(ERROR_SUBJECT, "has no valid instance start time") from None
    if now_s >= expires_at:
        raise DeniedError(
            document.instance,
            f"was started at {document.started}, but its identity document is only accepted for "
            f"{DOCUMENT_MAX_AGE_S / 60:g} minutes",
            next="stop and start the instance, or give it a join token",
        )
    return HostIdentity(
        proof=ProofKind.DOCUMENT,
        account=document.account,
        region=document.region,
        instance_id=document.instance,
        single_use_until=expires_at,
    )


async def admit(aws: Aws, rules: Sequence[HostRule], identity: HostIdentity) -> HostIdentity:
    """Check an identity against the rules, and return it with its tags if they were needed.

    Raise DeniedError if no rule permits the host, or UnavailableError if AWS cannot be reached.
    """
    candidate_rules = find_candidate_rules(rules, identity)
    if not all(rule.needs_tags for rule in candidate_rules):
        require_matching_rule([rule for rule in candidate_rules if not rule.needs_tags], identity)
        return identity
    lookup_role = next((rule.lookup_role for rule in candidate_rules if rule.lookup_role), "")
    tags = await _fetch_tags(aws, identity, lookup_role)
    tagged_identity = replace(identity, tags=tags, auto_scaling_group=tags.get(GROUP_TAG, ""))
    require_matching_rule(candidate_rules, tagged_identity)
    return tagged_identity


async def _fetch_tags(aws: Aws, identity: HostIdentity, role: str) -> dict[str, str]:
    """Fetch the tags of the instance, which must be running in the identity's account."""
    if not identity.instance_id:
        raise DeniedError(
            identity.description,
            "is not an EC2 instance, but the join rules require tags or an Auto Scaling group",
        )
    response = await aws.call(
        "ec2",
        "DescribeInstances",
        at=CallTarget(region=identity.region, role=role),
        InstanceIds=[identity.instance_id],
    )
    for reservation in response.get("Reservations", ()):
        for instance in reservation.get("Instances", ()):
            if (
                instance["InstanceId"] == identity.instance_id
                and reservation.get("OwnerId") == identity.account
            ):
                if (state := instance["State"]["Name"]) not in ACTIVE_STATES:
                    raise DeniedError(
                        identity.description, f"is {state}, but must be running to join"
                    )
                return {tag["Key"]: tag["Value"] for tag in instance.get("Tags", ())}
    raise DeniedError(
        identity.description,
        "was not found in its account; for an instance in another account, set lookup-role in the "
        "join rule",
    )
