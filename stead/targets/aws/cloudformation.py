"""Read, change and delete CloudFormation stacks, and wait for the outcome.

CloudFormation finishes an operation without this command. An interrupted command therefore only
has to wait for the stack before it plans again.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, Final
from uuid import uuid4

from msgspec import Struct

from stead.aws.stack_update import ChangeSetId, is_missing_stack, wait_for_change_set
from stead.aws.template.change_set_effects import ResourceChange, read_changes
from stead.aws.template.elements import Template
from stead.aws.template.launch_report import name_failure_parameter
from stead.targets.aws.account import Account, poll
from stead.targets.aws.core import events
from steadlib.cli.console import say
from steadlib.cli.live_line import show_still_running
from steadlib.errors import (
    ConflictError,
    InputError,
    NotFoundError,
    ServiceError,
    SteadError,
    UnavailableError,
)

OPERATION_LIMIT_S: Final = 5400.0  # The hosts have an hour to start, and a rollback may follow.
UNCREATED: Final = "REVIEW_IN_PROGRESS"  # The stack has only a change set that would create it.
USABLE: Final = ("CREATE_COMPLETE", "UPDATE_COMPLETE", "UPDATE_ROLLBACK_COMPLETE")
DELETED: Final = "DELETE_COMPLETE"


class Stack(Struct, frozen=True, kw_only=True):
    name: str
    id: str
    status: str
    outputs: Mapping[str, str]

    @property
    def is_busy(self) -> bool:
        return self.status.endswith("_IN_PROGRESS") and self.status != UNCREATED


def fetch_stack(account: Account, name_or_id: str) -> Stack | None:
    """Return a stack. Only its ID finds one that has been deleted."""
    try:
        (row,) = account.call("cloudformation", "DescribeStacks", StackName=name_or_id)["Stacks"]
    except InputError as error:
        if is_missing_stack(error):
            return None
        raise
    outputs = {item["OutputKey"]: item["OutputValue"] for item in row.get("Outputs", ())}
    return Stack(
        name=row["StackName"], id=row["StackId"], status=row["StackStatus"], outputs=outputs
    )


def fetch_template(account: Account, stack: Stack) -> Any:
    """Return the template: a dictionary if it is JSON, and otherwise its text."""
    return account.call("cloudformation", "GetTemplate", StackName=stack.id)["TemplateBody"]


def fetch_idle_stack(account: Account, name: str, *, may_wait: bool) -> Stack | None:
    """Return a stack once no operation runs on it, or None if it has not been created."""
    stack = fetch_stack(account, name)
    if stack is not None and stack.is_busy:
        if not may_wait:
            cause = f"is being changed ({stack.status})"
            raise ConflictError(f"stack {name}", cause, next="repeat the command afterwards")
        say(f"waiting for an earlier change of the stack {name} ({stack.status})")
        stack = await_stack(account, stack.id)
    return None if stack is None or stack.status in (UNCREATED, DELETED) else stack


def require_usable(stack: Stack) -> None:
    if stack.status in USABLE:
        return
    advice = "stead down"
    if stack.status == "UPDATE_ROLLBACK_FAILED":
        advice = f"aws cloudformation continue-update-rollback --stack-name {stack.name}"
    cause = f"cannot be changed in the state {stack.status}"
    raise ConflictError(f"stack {stack.name}", cause, next=advice)


def await_stack(account: Account, stack_id: str, token: str = "") -> Stack:
    """Wait until the stack is idle and, with a `token`, until that operation has been recorded."""
    shown: set[str] = set()
    with show_still_running("CloudFormation"):
        for _ in poll(OPERATION_LIMIT_S):
            page = account.call("cloudformation", "DescribeStackEvents", StackName=stack_id)
            recent = events.select_last_operation(page["StackEvents"], stack_id)
            for advice in events.list_validation_advice(recent):
                if advice not in shown:
                    shown.add(advice)
                    say(advice)
            if token and any(event.get("ClientRequestToken") == token for event in recent):
                token = ""
            stack = fetch_stack(account, stack_id)
            assert stack is not None
            if not token and not stack.is_busy:
                return stack
    assert stack is not None
    cause = f"is still in the state {stack.status}"
    raise UnavailableError(f"stack {stack.name}", cause, next="repeat the command to wait longer")


class ChangeSet(Struct, frozen=True, kw_only=True):
    stack_id: str
    id: str
    changes: list[ResourceChange]


@contextmanager
def report_competitor(account: Account, name: str) -> Iterator[None]:
    """Name the cause if a call fails because another command changes the stack."""
    try:
        yield
    except (InputError, NotFoundError) as error:
        is_obsolete = error.data.get("code") in ("InvalidChangeSetStatus", "ChangeSetNotFound")
        stack = fetch_stack(account, name)
        exists_now = error.data.get("code") == "AlreadyExistsException"
        if not (is_obsolete or exists_now or (stack is not None and stack.is_busy)):
            raise
        cause = "is being changed by another command"
        raise ConflictError(f"stack {name}", cause, next="repeat the command") from None


@contextmanager
def open_change_set(
    account: Account, name: str, template: Template, *, is_new: bool, url: str = ""
) -> Iterator[ChangeSet]:
    """Yield a change set, and delete it unless it is executed.

    With a `url` of the form s3://BUCKET/PREFIX, the template is passed through that bucket.
    """
    text, unique = json.dumps(template, separators=(",", ":")), f"stead-{uuid4().hex}"
    options: dict[str, object] = {"TemplateBody": text}
    if url:
        bucket, _, prefix = url.removeprefix("s3://").partition("/")
        key = f"{prefix}/{unique}.json"
        account.call("s3", "PutObject", Bucket=bucket, Key=key, Body=text.encode())
        domain = "amazonaws.com.cn" if account.region.startswith("cn-") else "amazonaws.com"
        options = {"TemplateURL": f"https://{bucket}.s3.{account.region}.{domain}/{key}"}
    if is_new:  # A stack whose creation has been rolled back could only be deleted.
        options |= {"ChangeSetType": "CREATE", "OnStackFailure": "DELETE"}
    with report_competitor(account, name):
        created = account.call(
            "cloudformation",
            "CreateChangeSet",
            StackName=name,
            ChangeSetName=unique,
            ClientToken=unique,
            Capabilities=["CAPABILITY_NAMED_IAM"],
            **options,
        )
    identity: ChangeSetId = {"StackName": created["StackId"], "ChangeSetName": created["Id"]}
    try:
        with report_competitor(account, name):
            changes = account.run(lambda aws: wait_for_change_set(aws, identity))
        yield ChangeSet(
            stack_id=created["StackId"], id=created["Id"], changes=read_changes(changes)
        )
    finally:
        with suppress(SteadError):  # AWS refuses this for a change set that has been executed.
            account.call("cloudformation", "DeleteChangeSet", **identity)


def execute(account: Account, name: str, change_set: ChangeSet, ring: str) -> Stack:
    """Execute a change set, and raise ServiceError with the first cause if it fails."""
    token = f"stead-{uuid4().hex}"
    with report_competitor(account, name):
        account.call(
            "cloudformation",
            "ExecuteChangeSet",
            StackName=change_set.stack_id,
            ChangeSetName=change_set.id,
            ClientRequestToken=token,
        )
    stack = await_stack(account, change_set.stack_id, token)
    if stack.status not in ("CREATE_COMPLETE", "UPDATE_COMPLETE"):
        raise build_failure(account, stack, ring)
    return stack


def delete(account: Account, stack: Stack, ring: str) -> None:
    token = f"stead-{uuid4().hex}"
    account.call("cloudformation", "DeleteStack", StackName=stack.id, ClientRequestToken=token)
    stack = await_stack(account, stack.id, token)
    if stack.status != DELETED:
        raise build_failure(account, stack, ring)


def delete_if_uncreated(account: Account, name: str, ring: str) -> None:
    """Delete the empty stack that remains if its first change set has not been executed."""
    if (stack := fetch_stack(account, name)) is not None and stack.status == UNCREATED:
        delete(account, stack, ring)


def build_failure(account: Account, stack: Stack, ring: str) -> ServiceError:
    history = account.read_pages(
        "cloudformation", "DescribeStackEvents", "StackEvents", StackName=stack.id
    )
    recent = events.select_last_operation(history, stack.id)
    cause = events.describe_first_failure(recent)
    if recent and (
        reason := read_launch_failure(account, ring, recent[0]["Timestamp"].timestamp())
    ):
        cause += f"; {reason}"
    return ServiceError(
        f"stack {stack.name}",
        f"has failed ({stack.status}): {cause}",
        next="remove that cause, and repeat the command",
    )


def read_launch_failure(account: Account, ring: str, since_s: float) -> str:
    """Return what a host has reported since a Unix time about its failed launch, or ""."""
    with suppress(SteadError, ValueError, KeyError):
        parameter = account.find_parameter(name_failure_parameter(ring))
        if parameter is not None and parameter["LastModifiedDate"].timestamp() >= since_s:
            report = json.loads(parameter["Value"])
            return f"{report['instance']} reports: {report['because']}"
    return ""
