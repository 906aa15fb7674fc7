"""The `stead aws doctor` command, which checks that an EC2 instance can join a ring."""

from __future__ import annotations

import os

import click

from stead.aws.doctor.core.findings import run_checks
from stead.aws.doctor.probes import gather_facts
from steadlib.cli import declare
from steadlib.cli.options import json_option, root_option
from steadlib.clouds.aws.client import with_aws
from steadlib.errors import UsageError
from supervisor.cli.options import choose_root
from supervisor.features.clouds.aws.permissions import load_permissions
from supervisor.features.doctor.cli import show_findings


@declare.command("aws doctor", "Check that an EC2 instance is ready to join a ring")
@click.option(
    "-r",
    "--ring",
    default="",
    metavar="NAME",
    help="Name of the ring [default: STEAD_RING, or the instance's `ring` tag].",
)
@click.option(
    "--feature",
    "features",
    multiple=True,
    metavar="NAME",
    help=(
        "Check only the permissions of this feature. Can be repeated [default: "
        "all features in docs/reference/aws-permissions.md]."
    ),
)
@click.option("-q", "--quiet", is_flag=True, help="Show problems only.")
@root_option
@json_option
def doctor(
    ring: str, features: tuple[str, ...], root: str | None, *, quiet: bool, as_json: bool
) -> int:
    """Check that this EC2 instance meets the requirements for a host of a ring.

    The command checks the clock, the metadata service, the IAM roles of the host and its services,
    routes, permissions and security groups. It changes nothing. The exit code is 12 if it finds an
    error, and otherwise 0, even if there are warnings.
    """
    if unknown := [name for name in features if name not in load_permissions()]:
        raise UsageError(
            f"--feature {unknown[0]}",
            "is not a known feature",
            next=f"use one of {', '.join(load_permissions())}",
        )

    ring_name = ring or os.environ.get("STEAD_RING") or ""
    stead_root = choose_root(root)
    facts = with_aws(lambda aws: gather_facts(aws, ring_name, features, stead_root))
    return show_findings(run_checks(facts), quiet=quiet, as_json=as_json)
