"""Delete a fleet's stack of hosts, and with `purge` also its data."""

from __future__ import annotations

from contextlib import ExitStack, closing, suppress
from typing import Any, Final

from stead.aws.template.data_and_hosts_stacks import VOLUME_TYPE, list_volumes
from stead.aws.template.launch_report import name_failure_parameter
from stead.aws.template.options import name_ring_key_parameter
from stead.aws.template.stack_record import name_key_parameter
from stead.files.fleet_file import FleetFile
from stead.hosts import running_jobs
from stead.hosts.confirmation import confirm_plan
from stead.hosts.killed_processes import KillReport
from stead.targets.aws import cloudformation, instance_lifecycle
from stead.targets.aws.account import Account
from stead.targets.aws.core.costs import BUCKET_GIB_MONTH, GIB_MONTH
from stead.targets.aws.instance_logins import list_instances
from stead.targets.aws.stack_changes import FleetStacks
from stead.targets.ssh.teardown import select_jobs, stop_clients
from steadlib.cli.console import warn
from steadlib.errors import ConflictError, NotFoundError, SteadError, StorageError, UnavailableError
from steadlib.limits import JOB_WAIT_S

DELETIONS_MAX: Final = 1000  # S3 deletes at most this many objects in one call.


def tear_down(
    fleet: FleetFile,
    wait_s: float = JOB_WAIT_S,
    *,
    purge: bool,
    yes: bool,
    kills: KillReport | None = None,
) -> tuple[list[str], list[str]]:
    """Return the instances that were terminated, and a description of what is kept.

    After the confirmation, running jobs get `wait_s` to finish. The services that use a database
    then stop before it does, and the stacks are deleted. `kills` collects the processes that did
    not stop in time, for a caller that reports them.
    """
    with closing(Account(fleet)) as account:
        current = FleetStacks(account, fleet.name, may_wait=True)
        instances = list(list_instances(account, fleet))
        if current.hosts is None and instances:
            raise ConflictError(
                f"the instances of {fleet.name}",
                "belong to a stack that stead apply has not created",
                next="delete it with the tool that has created it",
            )
        for name in (current.hosts_name, current.data_name):  # Such a stack has no resources.
            cloudformation.delete_if_uncreated(account, name, fleet.name)
        if current.hosts is None and current.data is None:
            warn(f"{account} has no stack of the fleet {fleet.name}, so nothing is deleted")
            return [], []
        plan = []
        if current.hosts is not None:
            plan.append(
                f"delete the stack {current.hosts_name} in {account}, with its {len(instances)} "
                "instances, the data on their disks, and its load balancer"
            )
        data, kept = describe_data(current), describe_external_backups(fleet)
        if purge:
            plan += [f"delete {line}" for line in data]
        else:
            kept = data
        with ExitStack() as logins:
            jobs = running_jobs.Scope({}, wait_s)  # Its `services` are keyed by their host.
            if instances and wait_s:
                jobs = find_jobs(account, fleet, logins, wait_s)
            plan[:0] = running_jobs.plan(jobs)
            confirm_plan(plan, yes=yes, notes=[f"keep {line}" for line in kept])
            running_jobs.finish(jobs)
            report = kills or KillReport()
            stop_clients(jobs.services.keys(), may_interrupt=not wait_s)
            for host in jobs.services:
                report.add_host(host)
        if current.hosts is not None:
            cloudformation.delete(account, current.hosts, fleet.name)
        if purge:
            delete_data(account, current, fleet)
        return instances, kept


def find_jobs(
    account: Account, fleet: FleetFile, logins: ExitStack, wait_s: float
) -> running_jobs.Scope:
    """Return the services of the instances, or raise an error if one cannot be asked."""
    try:
        connections = logins.enter_context(instance_lifecycle.connect(account, fleet))
        # No apply may run meanwhile.
        connections.acquire_fleet_mutex([connections.contact], "down")
        return select_jobs(connections, connections.usable, wait_s)
    except SteadError as error:
        raise UnavailableError(
            f"the fleet {fleet.name}",
            f"cannot be asked for its running jobs: {error.describe()}",
            next="to delete its instances whatever they are running, pass --wait 0",
        ) from error


def describe_data(current: FleetStacks) -> list[str]:
    if current.data_template is None:
        return []
    volumes = [
        f"the volume {name} of {size_gib} GiB (${size_gib * GIB_MONTH:.2f} a month)"
        for name, size_gib in list_volumes(current.data_template).items()
    ]
    bucket_cost = f"${BUCKET_GIB_MONTH} a month for each GiB"
    return [
        *volumes,
        f"the bucket {current.bucket}, with the backups and the ring's state ({bucket_cost})",
        "the keys in Parameter Store (free)",
    ]


def describe_external_backups(fleet: FleetFile) -> list[str]:
    if not fleet.backups.place:
        return []
    parameter = name_key_parameter(fleet.name, is_external=True)
    return [f"the backups in {fleet.backups.place}, and their key {parameter} (free)"]


def delete_data(account: Account, current: FleetStacks, fleet: FleetFile) -> None:
    """Delete the retained resources. Their stack goes last, because it lists them for a retry."""
    if current.data is None:
        return
    resources = account.read_pages(
        "cloudformation", "ListStackResources", "StackResourceSummaries", StackName=current.data.id
    )
    ids = [row["PhysicalResourceId"] for row in resources if row["ResourceType"] == VOLUME_TYPE]
    if ids:
        filters = [{"Name": "volume-id", "Values": ids}]
        for volume in account.read_pages("ec2", "DescribeVolumes", "Volumes", Filters=filters):
            if volume["State"] not in ("deleting", "deleted"):
                account.call("ec2", "DeleteVolume", VolumeId=volume["VolumeId"])
    for name_parameter in (name_ring_key_parameter, name_failure_parameter, name_key_parameter):
        with suppress(NotFoundError):
            account.call("ssm", "DeleteParameter", Name=name_parameter(fleet.name))
    with suppress(NotFoundError):
        empty_bucket(account, current.bucket)
        account.call("s3", "DeleteBucket", Bucket=current.bucket)
    cloudformation.delete(account, current.data, fleet.name)


def empty_bucket(account: Account, bucket: str) -> None:
    while True:
        page = account.call("s3", "ListObjectVersions", Bucket=bucket, MaxKeys=DELETIONS_MAX)
        rows: list[Any] = [*page.get("Versions", ()), *page.get("DeleteMarkers", ())]
        if not rows:
            return
        objects = [{"Key": row["Key"], "VersionId": row["VersionId"]} for row in rows]
        response = account.call("s3", "DeleteObjects", Bucket=bucket, Delete={"Objects": objects})
        for error in response.get("Errors", ()):
            cause = f"cannot be deleted: {error['Message']}"
            raise StorageError(f"s3://{bucket}/{error['Key']}", cause, next="repeat the command")
