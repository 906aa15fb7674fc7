"""Turn the facts gathered by probes.py into the findings of `stead aws doctor`.

As in supervisor/features/doctor/rules.py, a finding states a fact, its consequence and the fix.
Where possible, the fix is a command.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

from msgspec import Struct, field

from stead.aws.doctor.core.permission_probes import Access
from stead.aws.doctor.core.ring_rules import RingHost
from steadlib.cli.duration import describe_duration
from supervisor.base.finding import FindingLevel, HostFinding
from supervisor.gossip.discovery.source import DEFAULT_PORT as RING_PORT

# The warning and error thresholds for clock skew. AWS rejects signatures whose timestamp is off by
# five minutes.
SKEW_THRESHOLDS_S: Final = (30.0, 300.0)
# VPC endpoint names that differ from the name of the API.
ENDPOINT_NAMES: Final = {"cloudwatch": "monitoring", "elbv2": "elasticloadbalancing"}
MAX_HOSTS_SHOWN: Final = 3  # The maximum number of hosts named in a finding.


class ProbeProblem(Struct, frozen=True, kw_only=True):
    """A failure: `description` describes it, and `fix` tells the operator what to do."""

    description: str
    fix: str = ""


class PermissionFact(Struct, frozen=True, kw_only=True):
    """The result of testing one IAM permission that a feature needs."""

    feature: str
    permission: str
    access: Access
    reason: str  # The reason why access was denied or could not be tested.
    option: str = ""  # Set if only this command-line option needs the permission.


class AwsFacts(Struct, frozen=True, kw_only=True):
    """The facts gathered about this instance. None or an empty value means unknown."""

    region: str = ""
    skew_s: float | None = None  # AWS time minus local time.
    instance: str = ""
    metadata_problem: ProbeProblem | None = None
    metadata_options: Mapping[str, Any] | None = None  # As returned by DescribeInstances.
    caller: str = ""  # The ARN of the caller's identity.
    caller_problem: ProbeProblem | None = None
    # For each loaded service that has its own role: why the host cannot assume that role, if so.
    service_role_problems: Mapping[str, ProbeProblem | None] = field(default_factory=dict)
    permissions: tuple[PermissionFact, ...] = ()
    unresponsive_services: tuple[str, ...] = ()  # The AWS services whose API did not respond.
    ring: str = ""
    security_groups: tuple[str, ...] = ()  # The security groups of this instance.
    other_host_count: int | None = None  # The number of other instances with the ring's tag.
    # The hosts that cannot reach the ring's port on this instance, by protocol.
    blocked_hosts: Mapping[str, list[RingHost]] = field(default_factory=dict)


def check_clock(facts: AwsFacts) -> Iterator[HostFinding]:
    if facts.skew_s is None:
        return
    skew_s = abs(facts.skew_s)
    warning_threshold_s, error_threshold_s = SKEW_THRESHOLDS_S
    if skew_s < warning_threshold_s:
        yield HostFinding("clock", FindingLevel.OK, "is in sync with AWS")
        return
    direction = "behind" if facts.skew_s > 0 else "ahead of"
    yield HostFinding(
        "clock",
        FindingLevel.BAD if skew_s >= error_threshold_s else FindingLevel.WARN,
        f"{describe_duration(round(skew_s))} {direction} AWS",
        "AWS rejects requests if the clock is off by five minutes or more",
        "timedatectl set-ntp true, or start chrony",
    )


def check_metadata(facts: AwsFacts) -> Iterator[HostFinding]:
    if facts.metadata_problem is not None:
        consequence = (
            "Stead reads the region, the zone and the role's credentials from the metadata service"
        )
        yield HostFinding(
            "metadata",
            FindingLevel.BAD,
            facts.metadata_problem.description,
            consequence,
            facts.metadata_problem.fix,
        )
        return
    options = facts.metadata_options or {}
    command = (
        f"aws ec2 modify-instance-metadata-options --region {facts.region} --instance-id "
        f"{facts.instance}"
    )
    if options.get("HttpTokens") == "optional":
        consequence = "a server-side request forgery (SSRF) could leak the role's credentials"
        yield HostFinding(
            "metadata",
            FindingLevel.WARN,
            "IMDSv1 is enabled",
            consequence,
            f"{command} --http-tokens required",
        )
    hops = options.get("HttpPutResponseHopLimit")
    hop_note = ""
    if hops is not None:
        hop_note = f", hop limit {hops}"
        if hops != 1:
            hop_note += " (reachable from containers)"
    yield HostFinding(
        "metadata",
        FindingLevel.OK,
        f"IMDSv2 responds for {facts.instance} in {facts.region}{hop_note}",
    )


def check_role(facts: AwsFacts) -> Iterator[HostFinding]:
    if facts.caller_problem is not None:
        yield HostFinding(
            "role",
            FindingLevel.BAD,
            facts.caller_problem.description,
            "all AWS API calls will fail",
            facts.caller_problem.fix,
        )
    elif facts.caller:
        yield HostFinding("role", FindingLevel.OK, facts.caller)


def check_service_roles(facts: AwsFacts) -> Iterator[HostFinding]:
    for service, problem in facts.service_role_problems.items():
        if problem is None:
            yield HostFinding("service role", FindingLevel.OK, f"{service} can use its role")
        else:
            consequence = f"{service} gets no new AWS credentials"
            yield HostFinding(
                "service role", FindingLevel.BAD, problem.description, consequence, problem.fix
            )


def check_permissions(facts: AwsFacts) -> Iterator[HostFinding]:
    """Yield the findings about IAM permissions.

    Each missing permission gets its own finding. Unchecked permissions are grouped by the reason
    for skipping them, and all granted permissions share one finding.
    """
    role = describe_role(facts.caller)
    for missing in list_permissions(facts, Access.DENIED):
        denials = [
            fact
            for fact in facts.permissions
            if (fact.permission, fact.access) == (missing, Access.DENIED)
        ]
        message = (
            f"{missing} is missing (required for {', '.join(fact.feature for fact in denials)})"
        )
        level = FindingLevel.BAD
        if denials[0].option:
            message += f"; only {denials[0].option} needs it"
            level = FindingLevel.WARN
        yield HostFinding(
            "permission",
            level,
            message,
            denials[0].reason,
            f"allow {missing} in the policy of {role}",
        )
    for reason in dict.fromkeys(
        fact.reason for fact in facts.permissions if fact.access is Access.UNKNOWN
    ):
        yield HostFinding(
            "permission",
            FindingLevel.OK,
            f"not checked: {', '.join(list_permissions(facts, Access.UNKNOWN, reason))}: {reason}",
        )
    if allowed := list_permissions(facts, Access.ALLOWED):
        yield HostFinding("permission", FindingLevel.OK, f"{role} has {', '.join(allowed)}")


def list_permissions(facts: AwsFacts, access: Access, reason: str | None = None) -> list[str]:
    """Return the sorted permissions that have the given access and, optionally, reason."""
    return sorted(
        {
            fact.permission
            for fact in facts.permissions
            if fact.access is access and reason in (None, fact.reason)
        }
    )


def describe_role(arn: str) -> str:
    """Return a display name such as `role fleet-HostRole` for a session ARN."""
    resource = arn.rpartition(":")[2]  # For example, `assumed-role/ROLE/SESSION`.
    kind, _, name = resource.partition("/")
    if kind == "assumed-role":
        role, _, _session = name.rpartition("/")
        return f"role {role}"
    return f"{kind} {name}" if name else "the role"


def check_security_groups(facts: AwsFacts) -> Iterator[HostFinding]:
    if facts.other_host_count is None:
        return
    for protocol, hosts in facts.blocked_hosts.items():
        host_names = ", ".join(host.instance_id for host in hosts[:MAX_HOSTS_SHOWN])
        if len(hosts) > MAX_HOSTS_SHOWN:
            host_names += f" and {len(hosts) - MAX_HOSTS_SHOWN} others"
        first_host = hosts[0]
        if first_host.security_groups:
            source = f"--source-group {first_host.security_groups[0]}"
        else:
            source = f"--cidr {first_host.addresses[0]}/32"
        yield HostFinding(
            "security groups",
            FindingLevel.BAD,
            f"inbound {protocol} to port {RING_PORT} from {host_names} is not allowed by "
            f"{', '.join(facts.security_groups)}",
            "members of the ring cannot reach this host",
            f"aws ec2 authorize-security-group-ingress --region {facts.region} --group-id "
            f"{facts.security_groups[0]} --protocol {protocol} --port {RING_PORT} {source}",
        )
    if not facts.blocked_hosts:
        plural = "" if facts.other_host_count == 1 else "s"
        other_hosts = f"other host{plural} of ring {facts.ring}"
        if facts.other_host_count:
            message = f"{facts.other_host_count} {other_hosts} can reach port {RING_PORT}"
        else:
            message = f"no {other_hosts}"
        yield HostFinding("security groups", FindingLevel.OK, message)


def check_routes(facts: AwsFacts) -> Iterator[HostFinding]:
    for service in facts.unresponsive_services:
        endpoint = f"com.amazonaws.{facts.region}.{ENDPOINT_NAMES.get(service, service)}"
        fix = f"add a route to an internet or NAT gateway, or a VPC endpoint for {endpoint}"
        yield HostFinding(
            "routes",
            FindingLevel.BAD,
            f"the {service} API is not responding",
            "features that need this API are blocked",
            fix,
        )
    if not facts.unresponsive_services and facts.caller:
        yield HostFinding("routes", FindingLevel.OK, "the AWS APIs are reachable")


CHECKS: Final[tuple[Callable[[AwsFacts], Iterator[HostFinding]], ...]] = (
    check_clock,
    check_metadata,
    check_role,
    check_service_roles,
    check_routes,
    check_permissions,
    check_security_groups,
)


def run_checks(facts: AwsFacts) -> list[HostFinding]:
    """Run every check in CHECKS in order, and return the findings."""
    return [finding for check in CHECKS for finding in check(facts)]
