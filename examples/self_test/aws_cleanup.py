"""Delete everything that one run of the self-test has created on AWS."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from subprocess import TimeoutExpired

from self_test.aws_account import Account
from self_test.runner import StepError

RETRY_S = 300  # This is enough to reconnect, or to log in again in another terminal.
RETRY_INTERVAL_S = 15


def delete_resources(aws: Account, name: str, note: Callable[[str], None]) -> None:
    """Repeat all deletions until none fails, because a running host can create data again."""
    if problems := try_deletions(aws, name):
        note(f"Retrying for {RETRY_S} s; check your network and credentials.\n{problems[0]}")
    deadline = time.monotonic() + RETRY_S
    while problems and time.monotonic() < deadline:
        time.sleep(RETRY_INTERVAL_S)
        problems = try_deletions(aws, name)
    if problems:
        raise StepError("\n".join(problems))


def try_deletions(aws: Account, name: str) -> list[str]:
    """Try to delete each resource, regardless of the others, and return the problems."""
    problems: list[str] = []
    deletions = {"AWS::S3::Bucket": aws.delete_bucket, "AWS::EC2::Volume": aws.delete_volume}

    @contextmanager
    def attempt(resource: str) -> Iterator[None]:
        try:
            yield
        except (StepError, OSError, TimeoutExpired) as error:
            problems.append(f"cannot delete {resource}: {error}")

    with attempt(f"the stack {name} with its retained bucket and volume"):
        for stack_id in aws.list_stacks(name):
            stack = f"--stack-name={stack_id}"
            with attempt(f"the stack {name}"):
                aws.run("cloudformation delete-stack", stack)
                aws.run("cloudformation wait stack-delete-complete", stack)
            # Only now is the list complete, because the creation may have been in progress.
            for kind, resource in aws.query(
                "cloudformation list-stack-resources",
                "StackResourceSummaries[?PhysicalResourceId].[ResourceType, PhysicalResourceId]",
                stack,
            ):
                if kind in deletions:
                    with attempt(resource):
                        deletions[kind](resource)
    with attempt(f"the parameters in /stead/{name}"):
        aws.delete_parameters(f"/stead/{name}")
    with attempt(f"s3://{name}"):
        aws.delete_bucket(name)
    return problems
