"""The `stead apply` and `stead export` commands, for fleet files and host files."""

from __future__ import annotations

from functools import partial
from pathlib import Path

import click
from click.core import ParameterSource
from msgspec.structs import replace

from hart.toml import dumps
from stead.apply.confirmation import has_terminal
from stead.environments import FLEET_FILE
from stead.files.env_option import Selector, repeat_in_hints, selector_option
from stead.files.fleet_file import is_fleet_file, name_source, parse_fleet_file, read_document
from stead.files.scheduled_jobs import check_host_jobs
from stead.project_location import PROJECT_FILE
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_toml
from steadlib.cli.options import json_option, root_option
from steadlib.cli.sections import seconds_option
from steadlib.errors import FormatError, UsageError
from steadlib.files import write_atomic
from steadlib.limits import FLEET_WAIT_S
from supervisor.cli.host.host_file import apply_host_file, export_host
from supervisor.model.host_file.host_plan import parse_tables, refuse_empty
lazy from stead.cli.fleet.from_project import list_owners_beside, refuse_dropped_passwords


@declare.command(
    "apply",
    "Configure a fleet or this host from a file",
    section=declare.Section.FLEET,
    scope="host",
)
@click.argument("file", metavar="[FILE|-]", required=False)
@selector_option
@root_option
@click.option(
    "--dry-run",
    is_flag=True,
    help="Show the plan without applying it. Exit with 12 if there are changes.",
)
@click.option(
    "-y",
    "--yes",
    is_flag=True,
    help="Do not ask for confirmation (implied without a terminal, except for a fleet's removals "
    "and for hosts that it would trust by name).",
)
@click.option(
    "--prune",
    is_flag=True,
    help="Unload services that are not in the file. Their data and logs are kept.",
)
@click.option(
    "--keep-config",
    is_flag=True,
    help="Configure only groups that have no configuration yet; use it on new hosts.",
)
@click.option(
    "--rotate",
    multiple=True,
    metavar="SECRET",
    help="Give all keys of this secret of a fleet file a new value; may be repeated.",
)
@click.option(
    "--retry", is_flag=True, help="Try the changes of a fleet file again that were rolled back."
)
@click.option(
    "--rebuild",
    multiple=True,
    metavar="SERVICE",
    help="Build this service's plan even if its sources are unchanged; may be repeated.",
)
@click.option(
    "--refresh", is_flag=True, help="Rebuild the plans whose runtimes or databases are outdated."
)
@click.option(
    "--from",
    "promoted",
    metavar="NAME",
    help="Take the releases that another environment has built, and build nothing.",
)
@click.option(
    "--accept",
    metavar="ID,...",
    help="Build despite these omissions of a generated plan or faults of a build, or `all`.",
)
@click.option(
    "--no-sandbox",
    is_flag=True,
    help="Build without the sandbox, so that build steps can access your files and the network.",
)
@seconds_option(
    "--wait",
    "wait_s",
    "Wait up to SECONDS for the outcome of the changes "
    f"[default: {FLEET_WAIT_S:g} for a fleet file, 0 for a host file].",
)
@json_option
def apply(
    file: str | None,
    root: str | None,
    dry_run: bool,
    yes: bool,
    prune: bool,
    wait_s: float | None,
    as_json: bool,
    *,
    keep_config: bool,
    rotate: tuple[str, ...] = (),
    retry: bool = False,
    selector: str = "",
    rebuild: tuple[str, ...] = (),
    refresh: bool = False,
    promoted: str | None = None,
    accept: str | None = None,
    no_sandbox: bool = False,
) -> int:
    """Configure a whole fleet, or this host, to match FILE, which is fleet.toml by default.

    For a fleet, the command sets up the hosts, builds the plans whose sources have changed, and
    rolls everything out as one change.

    FILE describes the services, their binds, channels and start order, and the configuration of
    their groups. You can create it with `stead export`. In a listed service, an omitted key returns
    to its default. Applying the same file again has no effect.

    A file with roles is a fleet file: the ring stores it, and each host runs the services of its
    roles. One edit is one change: if a group fails, the hosts return all groups to the previous
    file. Any other file is a host file, which leaves unlisted services and groups unchanged.

    \b
    Exit codes (in addition to the standard ones):
       0  the fleet or host matches FILE
       3  FILE, a bind or a configuration is invalid
       6  another command made a conflicting change, or the plan was not confirmed
       7  --wait expired; the changes continue
      11  a service or a configuration failed, or was rolled back
      12  --dry-run found differences

    \b
    [hosts]                                    # only in a fleet file, like roles
    h1 = ["app"]
    [service.web]                              # spec file keys; see stead export for more
    ident = "acme/web"
    roles = ["app"]
    binds = ["redis:redis.default"]
    [config."web.default"]                     # the group's complete configuration
    port = 8080
    """
    selected = Selector.parse(selector)
    selected = selected if file is None else selected.with_file(file)
    file = selected.file
    document = read_document(file)
    if not document and Path(file).name == FLEET_FILE:  # It would pass as a host file.
        raise FormatError(
            file, "is empty", next="declare its hosts and services, as in docs/tutorials/fleet.md"
        )
    if rotate and not is_fleet_file(document):
        advice = "stead config apply --secret GROUP KEY"
        raise UsageError("--rotate", "needs a fleet file", next=advice)
    if not is_fleet_file(document):
        is_option = (
            click.get_current_context().get_parameter_source("selector")
            is ParameterSource.COMMANDLINE
        )
        fleet_options = {
            "--retry": retry,
            "--rebuild": rebuild,
            "--refresh": refresh,
            "--from": promoted,
            "--accept": accept,
            "--no-sandbox": no_sandbox,
        }
        for option, value in {**fleet_options, "--env": is_option and selector}.items():
            if value:
                raise UsageError(option, "needs a fleet file", next=f"omit {option}")
        desired = parse_tables(document, name_source(file))
        if prune:
            refuse_empty(desired, name_source(file))
        return apply_host_file(
            desired,
            file,
            root,
            wait_s,
            dry_run=dry_run,
            yes=yes,
            prune=prune,
            as_json=as_json,
            keep_config=keep_config,
            check=partial(check_host_jobs, document, name_source(file), root),
        )
    if refresh and promoted:
        raise UsageError("--refresh", "needs builds, but --from makes none", next="omit one")
    if prune or keep_config:
        option = "--prune" if prune else "--keep-config"
        raise UsageError(option, "does not apply to a fleet file", next=f"omit {option}")
    # Import lazily, because a host file needs none of these modules.
    from stead.apply.options import ApplyOptions
    from stead.apply.outdated_checkout import find_clone
    from stead.apply.packages.releases import BuildOptions
    from stead.cli.fleet.applying import apply_anywhere, promote

    repeat_in_hints(selected, has_raw_output=True)  # A plan shows configuration values.
    options = ApplyOptions(
        root=root,
        dry_run=dry_run,
        yes=yes,
        can_prompt=has_terminal() and not as_json and file != "-",
        as_json=as_json,
        wait_s=FLEET_WAIT_S if wait_s is None else wait_s,
        rotated_secrets=tuple(dict.fromkeys(rotate)),
        retry=retry,
        requires_upgrade=True,
        clone=find_clone(file),
        builds=BuildOptions(
            rebuilt=rebuild,
            refreshes=refresh,
            accepted=tuple(accept.split(",") if accept else ()),
            sandbox=not no_sandbox,
        ),
    )
    fleet = parse_fleet_file(document, file, selected.environment)
    if (fleet.directory / PROJECT_FILE).is_file():
        refuse_dropped_passwords(fleet)
        options = replace(options, projects=list_owners_beside(fleet))
    if promoted is None:
        return apply_anywhere(fleet, options)
    source = Selector.parse(promoted)
    return promote(fleet, options, source if source.names_file else source._replace(file=file))


@declare.command(
    "export",
    "Export the services of a fleet or this host",
    section=declare.Section.RUN,
    scope="host",
)
@root_option
@click.option(
    "-o",
    "--output",
    type=click.Path(dir_okay=False),
    metavar="FILE",
    help="Write a full backup to FILE, with mode 0600.",
)
@click.option(
    "--with-secrets",
    is_flag=True,
    help="Write a full backup, including secrets, to standard output.",
)
@click.option(
    "--fleet", is_flag=True, help="Export the whole ring as a fleet file, without secrets."
)
@json_option
def export(
    root: str | None, output: str | None, with_secrets: bool, as_json: bool, *, fleet: bool = False
) -> None:
    """Export this host's services and group configuration as a file for `stead apply`.

    With --output, the file is a backup that contains everything the services need on an empty host:
    passwords, uploaded files, keys, users, user.toml files, operators and the running releases.

    By default, these items are omitted and listed in a warning. Secret settings are then named in
    the [keep] table, so that applying the file leaves their values unchanged.

    An export never includes service data or the supervisor's own options and environment.

    \b
    Examples:
      stead export > host.toml
      stead export --fleet > fleet.toml
      stead export --output backup.toml
    """
    if not fleet:
        export_host(root, output, with_secrets=with_secrets, as_json=as_json)
        return
    if with_secrets:
        raise UsageError("--with-secrets", "does not apply to a fleet file", next="omit it")
    # Import lazily, because a host file needs none of these modules.
    from stead.apply.ring import Ring
    from stead.cli.fleet.export import export_fleet

    document = export_fleet(Ring.choose(root))
    if output is not None:
        write_atomic(Path(output), dumps(document).encode(), mode=0o600)
        say(f"wrote {output}")
    elif as_json:
        show_json(document)
    else:
        show_toml(dumps(document))
