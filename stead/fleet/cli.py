"""The `stead apply` and `stead export` commands, for fleet files and host files."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import click

from hart.toml import dumps
from stead.fleet.fleet_file import is_fleet_file, name_source, parse_fleet_file, read_document
from stead.fleet.steps import has_terminal
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_toml
from steadlib.cli.invocation import get_remote_host
from steadlib.cli.options import json_option, root_option
from steadlib.errors import UsageError
from steadlib.files import write_atomic
from supervisor.cli.host.host_file import apply_host_file, export_host
from supervisor.cli.host.host_plan import parse_tables, refuse_empty
from supervisor.cli.options import seconds_option

FLEET_WAIT_S: Final = 600.0  # Hosts download packages, and then restart in turns.


@declare.command(
    "apply", "Configure a fleet or this host from a file", section=declare.Section.RUN, scope="host"
)
@click.argument("file", metavar="FILE|-")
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
@seconds_option(
    "--wait",
    "wait_s",
    "Wait up to SECONDS for the outcome of the changes "
    f"[default: {FLEET_WAIT_S:g} for a fleet file, 0 for a host file].",
)
@json_option
def apply(
    file: str,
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
) -> int:
    """Configure a whole fleet, or this host, to match FILE.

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
    document = read_document(file)
    if rotate and (wait_s == 0 or not is_fleet_file(document)):
        advice = "omit --wait 0" if wait_s == 0 else "stead config apply --secret GROUP KEY"
        raise UsageError("--rotate", "needs a fleet file, and waits for its hosts", next=advice)
    if retry and not is_fleet_file(document):
        raise UsageError("--retry", "needs a fleet file", next="omit --retry")
    if not is_fleet_file(document):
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
        )
    if prune or keep_config:
        option = "--prune" if prune else "--keep-config"
        raise UsageError(option, "does not apply to a fleet file", next=f"omit {option}")
    # Import lazily, because a host file needs none of these modules.
    from stead.fleet.apply import ApplyOptions, apply_fleet
    from stead.fleet.commits import find_clone

    options = ApplyOptions(
        root=root,
        dry_run=dry_run,
        yes=yes,
        can_prompt=has_terminal() and not as_json and file != "-",
        as_json=as_json,
        wait_s=FLEET_WAIT_S if wait_s is None else wait_s,
        rotated_secrets=tuple(dict.fromkeys(rotate)),
        retry=retry,
        clone=find_clone(file),
    )
    fleet = parse_fleet_file(document, file)
    if fleet.ssh_hosts and not root and not get_remote_host():
        from stead.fleet.ssh.apply import apply_over_ssh

        return apply_over_ssh(fleet, options)
    return apply_fleet(fleet, options)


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
    from stead.fleet.export import export_fleet
    from stead.fleet.ring import Ring

    document = export_fleet(Ring(root))
    if output is not None:
        write_atomic(Path(output), dumps(document).encode(), mode=0o600)
        say(f"wrote {output}")
    elif as_json:
        show_json(document)
    else:
        show_toml(dumps(document))
