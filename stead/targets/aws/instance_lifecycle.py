"""Wait for the instances of a fleet's stack, and replace or remove some of them.

The *contact* is the instance that receives the requests for the whole ring. An instance counts for
its role once it has proved that it has the key which that role's instances share.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Final

from stead.files.fleet_file import FleetFile
from stead.plan.ring_state import RingState
from stead.targets.aws.account import Account, poll
from stead.targets.aws.cloudformation import read_launch_failure
from stead.targets.aws.instance_logins import Instances
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.setup_rules import PROBED_RELEASE
from steadlib.cli.console import say
from steadlib.cli.live_line import show_still_running
from steadlib.clouds.aws.errors import is_denied_by_aws
from steadlib.errors import InputError, ServiceError, SteadError, UnavailableError
from steadlib.listing import summarize_names
from supervisor.base import clock
from supervisor.fleet.planning_messages import CheckDepot

START_LIMIT_S: Final = 900.0  # After this time, Auto Scaling gives up an instance without Stead.
# A refresh replaces the instances in turns, each with its data.
REFRESH_LIMIT_S: Final = 4 * 3600.0
REFRESH_FAILURES: Final = ("Failed", "Cancelled", "RollbackFailed", "RollbackSuccessful")
CONTACTS_MAX: Final = 3  # If the oldest instances do not respond, the others are unlikely to.


@contextmanager
def connect(
    account: Account, fleet: FleetFile, *, is_read_only: bool = False
) -> Iterator[Connections]:
    """Yield the connections to the instances that run now, of which one is the contact."""
    with (
        Instances(account, fleet, is_read_only=is_read_only) as instances,
        Connections(fleet, cloud=instances) as connections,
    ):
        connections.choose_contact(connections.entries[:CONTACTS_MAX], is_quiet=True)
        yield connections


def describe_missing(fleet: FleetFile, state: RingState) -> str:
    """Return what the roles lack, or "" if all of their instances have joined with their keys."""
    for role in fleet.aws_roles.values():
        count = sum(map(state.is_reachable, state.list_instances([role.name])))
        if count < role.hosts:
            return f"{count} of {role.hosts} instances of {role.name} have joined"
    return state.facts.missing_hosts_reason


@contextmanager
def connect_when_ready(account: Account, fleet: FleetFile, depot_url: str) -> Iterator[Connections]:
    """Yield the connections once all instances have joined the ring, and the depot responds."""
    began_at, reason = clock.wall(), ""
    say("waiting for the instances")
    with ExitStack() as cleanup:
        connections = None
        with show_still_running("their start"):
            for _ in poll(START_LIMIT_S):
                try:
                    connections = connections or cleanup.enter_context(connect(account, fleet))
                    if not (reason := find_delay(connections, depot_url)):
                        break
                except SteadError as error:
                    if is_denied_by_aws(error):
                        raise
                    reason, connections = str(error), None
                    cleanup.close()
                if failure := read_launch_failure(account, fleet.name, began_at):
                    reason = f"{reason}; {failure}"
                    break
        if reason or connections is None:
            advice = "see docs/guides/troubleshooting-aws.md, and repeat the command"
            raise UnavailableError("the instances", f"are not ready: {reason}", next=advice)
        connections.refresh_instances()
        yield connections


def find_delay(connections: Connections, depot_url: str) -> str:
    """Return why the fleet is not ready yet, or "" if it is."""
    contact = connections.contact
    if reason := describe_missing(connections.fleet, connections.read_state(contact)):
        return reason
    try:
        if depot_url:
            request = CheckDepot(url=depot_url, authority="", releases=[PROBED_RELEASE])
            connections.open_member(contact).send(request)
    except UnavailableError as error:
        return str(error)
    return ""


def replace_instances(account: Account, ring: str, role: str, group: str) -> None:
    """Refresh an Auto Scaling group, or wait for the refresh that an earlier command has begun."""
    say(f"replacing the instances of {role}")
    began_at = clock.wall()
    try:
        account.call("autoscaling", "StartInstanceRefresh", AutoScalingGroupName=group)
    except InputError as error:
        if error.data.get("code") != "InstanceRefreshInProgress":
            raise
    with show_still_running("the instance refresh"):
        for _ in poll(REFRESH_LIMIT_S):
            (refresh,) = account.call(
                "autoscaling", "DescribeInstanceRefreshes", AutoScalingGroupName=group, MaxRecords=1
            )["InstanceRefreshes"]
            if refresh["Status"] == "Successful":
                return
            if refresh["Status"] in REFRESH_FAILURES:
                reason = read_launch_failure(account, ring, began_at) or refresh.get("StatusReason")
                raise ServiceError(
                    f"the instances of {role}",
                    f"were not all replaced ({refresh['Status']}): {reason}",
                    next="remove that cause, or undo the edit, and apply the file again",
                )
    cause = "are still being replaced"
    raise UnavailableError(f"the instances of {role}", cause, next="repeat the command to wait")


def vacate_zones(account: Account, role: str, group: str, kept_zones: Sequence[str]) -> None:
    """Terminate a group's instances outside the zones whose volumes the role goes on using.

    Left to itself, Auto Scaling might keep another one. Its successor would then start in a kept
    zone, with the outdated data of that zone's volume.
    """
    (row,) = account.call(
        "autoscaling", "DescribeAutoScalingGroups", AutoScalingGroupNames=[group]
    )["AutoScalingGroups"]
    members = [item for item in row["Instances"] if "Terminat" not in item["LifecycleState"]]
    leaving = [item for item in members if item["AvailabilityZone"] not in kept_zones]
    serving = {
        item["AvailabilityZone"] for item in members if item["LifecycleState"] == "InService"
    }
    if leaving and (missing := [zone for zone in kept_zones if zone not in serving]):
        raise UnavailableError(
            f"the role {role}",
            f"cannot shrink until it has an instance in service in {summarize_names(missing)}",
            next="stead status; then repeat the command",
        )
    for item in leaving:
        say(f"{item['InstanceId']} will be terminated once it has handed its work over")
        account.call(
            "autoscaling",
            "TerminateInstanceInAutoScalingGroup",
            InstanceId=item["InstanceId"],
            ShouldDecrementDesiredCapacity=True,
        )


def has_targets(account: Account, target_group: str) -> bool:
    response = account.call("elbv2", "DescribeTargetHealth", TargetGroupArn=target_group)
    states = (row["TargetHealth"]["State"] for row in response["TargetHealthDescriptions"])
    return any(state != "draining" for state in states)


def await_healthy_target(account: Account, target_group: str, wait_s: float) -> None:
    """Raise UnavailableError unless the load balancer has a target to which it sends requests."""
    rows = []
    for _ in poll(wait_s):
        response = account.call("elbv2", "DescribeTargetHealth", TargetGroupArn=target_group)
        rows = [row["TargetHealth"] for row in response["TargetHealthDescriptions"]]
        if any(row["State"] == "healthy" for row in rows):
            return
    reasons = sorted({row.get("Description") or row["State"] for row in rows})
    cause = f"has no healthy target: {'; '.join(reasons) or 'none is registered'}"
    raise UnavailableError("the load balancer", cause, next="stead status")
