"""The self-test's command line."""

from __future__ import annotations

import argparse
import re
import secrets
from pathlib import Path

from self_test.aws_fleet import ARCHITECTURES, FleetTest
from self_test.runner import Runner
from self_test.ssh_hosts import LOGIN, ProjectTest

RUN_ID = re.compile(r"[0-9a-f]{10}")


def build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        description="Deploy a sample application with Stead, test it, and remove it again.",
        epilog="See docs/guides/self-test.md.",
    )
    add = parser.add_argument
    add("hosts", nargs="*", metavar="USER@HOST", help="an SSH host on which Stead is not installed")
    add(
        "--base-image",
        default="docker.io/library/debian:stable-slim",
        metavar="IMAGE",
        help="a Debian or Ubuntu image for the Dockerfile (default: %(default)s)",
    )
    add("--aws", metavar="ACCOUNT", help="create a fleet in the AWS account with this ID")
    add("--region", help="the fleet's region")
    add("--arch", choices=ARCHITECTURES, help="the fleet's architecture (default: x86-64)")
    add("--yes", action="store_true", help="accept the fleet's cost without a prompt")
    add("--remove", metavar="ID", help="only delete what the run with this ID has left on AWS")
    add("--report", type=Path, metavar="FILE", help="a new file (default: self-test-ID.txt)")
    return parser


def main() -> int:
    parser = build_parser()
    options = parser.parse_args()
    if bool(options.hosts) == bool(options.aws):
        parser.error("name either SSH hosts or an AWS account; there is no default target")
    if options.aws and not (re.fullmatch(r"\d{12}", options.aws) and options.region):
        parser.error("--aws needs the account's 12 digits, and --region")
    if options.hosts and (options.region or options.arch):
        parser.error("--region and --arch apply only to --aws")
    if options.remove is not None and not (options.aws and RUN_ID.fullmatch(options.remove)):
        parser.error("--remove needs --aws, and the ID in the name of self-test-ID.txt")
    if not all(map(LOGIN.fullmatch, options.hosts)):
        parser.error("write each host as [USER@]HOST[:PORT]")

    run_id = secrets.token_hex(5)
    path = options.report or Path(f"self-test-{run_id}.txt")
    try:
        report = path.open("x", encoding="utf-8")
    except OSError as error:
        parser.error(f"cannot create {path}: {error.strerror}; pass another --report")
    with report:
        runner = Runner(options.remove or run_id, report)
        if options.hosts:
            return runner.run_steps(ProjectTest(runner, options.hosts, options.base_image).steps)
        architecture = options.arch or "x86-64"
        fleet = FleetTest(runner, options.aws, options.region, architecture, yes=options.yes)
        if options.remove:
            return runner.run_steps(fleet.removal_steps, "cleanup")
        return runner.run_steps(fleet.steps)
