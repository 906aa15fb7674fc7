"""The `stead up`, `stead host add` and `stead host remove` commands."""

from __future__ import annotations

import os

import click

from hart.ident import Ident
from stead.cli.project.options import env_option, hosts_option
from stead.cli.project.result import Result
from stead.files import project_directory
from stead.hosts import running_jobs
from stead.hosts.build_source import PlanChoice
from stead.hosts.login import Login
from stead.hosts.options import yes_option
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_lines
from steadlib.cli.invocation import describe_running_time
from steadlib.cli.options import json_option
from steadlib.errors import UsageError
lazy from stead.apply.packages.releases import BuildOptions
lazy from stead.cli.project import host_departure
lazy from stead.cli.project.deploying import build_options, deploy


@declare.command(
    "up",
    "Deploy the application in the current directory over SSH",
    section=declare.Section.DEPLOY,
    affects_others=True,
    synonyms="setup launch redeploy",
)
@hosts_option
@click.option(
    "--domain",
    "domains",
    multiple=True,
    metavar="DOMAIN",
    help="Set the project's domains, replacing the current list. Can be repeated.",
)
@click.option(
    "--certificates",
    metavar="AUTHORITY",
    help=(
        "Certificate authority: letsencrypt, internal, none, or an ACME directory URL [default: "
        "letsencrypt]."
    ),
)
@click.option(
    "--database",
    type=click.Choice(["postgresql"]),
    help="Run this database on the first host and set DATABASE_URL.",
)
@click.option(
    "--builder",
    metavar="USER@HOST",
    help=(
        "Build on this host [default: this machine if its platform matches the hosts, otherwise "
        "the first host]."
    ),
)
@click.option(
    "--image",
    default="",
    metavar="IMAGE",
    help="Deploy this registry reference, Dockerfile or image archive, and save it in the plan.",
)
@click.option("--native", is_flag=True, help="Generate a plan that does not use the Dockerfile.")
@click.option(
    "--accept",
    multiple=True,
    metavar="ID,...|all",
    help="Deploy although the generated plan has these omissions.",
)
@click.option(
    "--no-sandbox",
    is_flag=True,
    help="Build without the sandbox, so that build steps can access your files and the network.",
)
@env_option
@click.option(
    "--refresh",
    is_flag=True,
    help="Also rebuild the language runtimes and databases that have updates, and restart them.",
)
@click.option(
    "--force",
    is_flag=True,
    help="Allow deploying an older commit, or a directory outside Git.",
)
@click.option(
    "--leave-data",
    is_flag=True,
    help="Allow removing the host that stores the data, and continue without that data.",
)
@running_jobs.wait_option
@yes_option
@json_option
def up(
    environment: str,
    wait_s: float,
    *,
    image: str,
    native: bool,
    accept: tuple[str, ...],
    no_sandbox: bool,
    refresh: bool,
    force: bool,
    leave_data: bool,
    yes: bool,
    as_json: bool,
    **values: str | tuple[str, ...] | None,
) -> None:
    """Deploy the application in the current directory.

    The command sets up the hosts over SSH, builds the application, rolls it out and serves it over
    HTTPS. Each host needs systemd and an account with sudo access. The first five options are saved
    in stead.toml. If the command is interrupted, run it again to continue.

    \b
    Examples:
      stead up --host deploy@web1.example.org --domain shop.example.org
      stead up
      stead up --image ghcr.io/example/wiki:2.1
      stead up --env staging --host deploy@test.example.org
    """
    if image and native:
        raise UsageError("--image", "cannot be combined with --native")
    checkout = project_directory.find_project(
        environment,
        {key: value for key, value in values.items() if value},
        local_command="stead svc start",
    )
    if image.startswith(("/", "./", "../")):  # The builder works in the project's directory.
        image = f"./{os.path.relpath(image, checkout.path)}"
    choice = PlanChoice(image, native, tuple(",".join(accept).split(",")), not no_sandbox)
    builds = BuildOptions(
        refreshes=refresh, accepted=choice.accepted, sandbox=choice.sandbox, choice=choice
    )
    hosts = host_departure.HostOptions(may_leave_data=leave_data, job_wait_s=wait_s)
    result = deploy(checkout, build_options(builds, yes=yes), force=force, hosts=hosts)
    show_result(result, as_json=as_json)


force_settings_option = click.option(
    "--force", is_flag=True, help="Apply stead.toml even if it reverts newer settings or hosts."
)


@declare.command(
    "host add", "Set up additional hosts and deploy this project to them", affects_others=True
)
@click.argument("hosts", nargs=-1, required=True, metavar="USER@HOST...")
@force_settings_option
@running_jobs.wait_option
@env_option
@yes_option
@json_option
def add_host(
    hosts: tuple[str, ...],
    wait_s: float,
    environment: str,
    *,
    force: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Set up additional hosts and deploy the current release to them, without a new build.

    Example:  stead host add deploy@web3.example.org
    """
    # `dict.fromkeys` removes duplicates and keeps the order.
    logins = dict.fromkeys(
        [*project_directory.find_project(environment).project.hosts, *map(Login.parse, hosts)]
    )
    checkout = project_directory.find_project(environment, {"hosts": list(map(str, logins))})
    changes = host_departure.HostOptions(
        keeps_releases=True, added=tuple(map(Login.parse, hosts)), job_wait_s=wait_s
    )
    options = build_options(BuildOptions(), yes=yes)
    result = deploy(checkout, options, force=force, command="host add", hosts=changes)
    show_result(result, as_json=as_json)


@declare.command(
    "host remove", "Drain hosts and remove them from this project", affects_others=True
)
@click.argument("hosts", nargs=-1, required=True, metavar="HOST...")
@click.option(
    "--forget",
    is_flag=True,
    help="Treat an unreachable host as permanently lost, and do not try to stop it later.",
)
@click.option(
    "--leave-data",
    is_flag=True,
    help="Allow removing a host that stores application data, and continue without that data.",
)
@click.option(
    "--purge",
    is_flag=True,
    help="Also delete the project's files on the host, and Stead itself if nothing else uses it.",
)
@force_settings_option
@running_jobs.wait_option
@env_option
@yes_option
@json_option
def remove_host(
    hosts: tuple[str, ...],
    wait_s: float,
    environment: str,
    *,
    forget: bool,
    leave_data: bool,
    purge: bool,
    force: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Drain and stop the project on the given hosts, and remove them from stead.toml.

    The secrets on those hosts are deleted, but the data is kept.

    Example:  stead host remove web3.example.org
    """
    if purge and leave_data:
        raise UsageError(
            "--purge",
            "would delete the data that --leave-data leaves on the host",
            next="use only one of the two options",
        )
    project = project_directory.find_project(environment).project
    labels = [Login.parse(host).label for host in hosts]
    configured_labels = [login.label for login in project.hosts]
    remaining = [str(login) for login in project.hosts if login.label not in labels]
    if not remaining:
        raise UsageError(
            project.service,
            "would have no hosts left",
            next=f"to stop the project: {project.format_command('down')}",
        )
    changes = host_departure.HostOptions(
        keeps_releases=True,
        removed=tuple(map(Login.parse, hosts)),
        listed_labels=tuple(configured_labels),
        forgets=forget,
        purges=purge,
        may_leave_data=leave_data,
        job_wait_s=wait_s,
    )
    checkout = project_directory.find_project(environment, {"hosts": remaining})
    options = build_options(BuildOptions(), yes=yes)
    result = deploy(checkout, options, force=force, command="host remove", hosts=changes)
    show_result(result, as_json=as_json)


def show_result(result: Result, *, as_json: bool) -> None:
    release = f"{result.service} {Ident.parse(result.release).version}"
    host_count = len(result.hosts)
    details = "on 1 host" if host_count == 1 else f"on {host_count} hosts"
    if result.commit:
        changes_note = " with uncommitted changes" if result.has_uncommitted_changes else ""
        details += f" (commit {result.commit[:7]}{changes_note})"
    if as_json:
        show_json(result)
        return
    if result.addresses:
        show_lines([f"{address} serves {release} {details}" for address in result.addresses])
    else:
        show_lines([f"{release} is running {details}"])
    say(f"done in {describe_running_time()}")
