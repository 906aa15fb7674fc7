"""The command that takes hosts out of a fleet.

A host is named by its *entry* in [hosts], such as `root@web1`, and in the ring by its member ID.
Before anything stops, a *survey* inspects each host over SSH, so that the user can confirm what
will happen there.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterable, Sequence
from contextlib import redirect_stdout

import click
from msgspec.structs import replace

from hart.config.toml_edit import delete_value
from hart.toml import loads
from stead.apply.confirmation import has_terminal
from stead.apply.options import ApplyOptions
from stead.apply.outdated_checkout import find_clone, hash_text
from stead.apply.packages.releases import BuildOptions
from stead.apply.ring import Ring
from stead.cli.fleet.applying import apply_anywhere
from stead.cli.fleet.backup import choose_host, get_status
from stead.cli.fleet.connecting import choose_key_copy
from stead.cli.fleet.routing import fetch_fleet_state
from stead.cli.fleet.teardown import purge_option
from stead.environments import PRODUCTION
from stead.files.destination import select_fleet
from stead.files.env_option import Selector, selector_option
from stead.files.fleet_file import FleetFile, parse_fleet_file
from stead.hosts import running_jobs
from stead.hosts.confirmation import confirm_plan
from stead.hosts.login import Login
from stead.hosts.options import yes_option
from stead.plan.host_backups import describe_lost_backups, list_lost_backups
from stead.plan.placement import place_services
from stead.plan.secrets.lost_readers import choose_rotations
from stead.targets.ssh import expulsion, teardown
from stead.targets.ssh.client import SshClient
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.host_removal import identify_members, survey_removal
from stead.targets.ssh.shared_hosts import list_shared_hosts, refuse_shared_hosts
from steadlib.cli import declare
from steadlib.cli.console import say, show_outcome
from steadlib.cli.options import json_option
from steadlib.errors import NotFoundError, SteadError, UnavailableError, UsageError, joined
from steadlib.files import read_text, write_atomic
from steadlib.limits import FLEET_WAIT_S, HOST_FILE_MAX
from steadlib.listing import summarize_names
from steadlib.spelling import did_you_mean
from supervisor.fleet.data.messages import BackUpService
from supervisor.fleet.messages import FleetState


@declare.command(
    "fleet remove-host", "Drain hosts and remove them from the fleet", affects_others=True
)
@click.argument("hosts", nargs=-1, required=True, metavar="HOST...")
@purge_option
@running_jobs.wait_option
@selector_option
@yes_option
@json_option
def remove_host(
    hosts: tuple[str, ...], wait_s: float, selector: str, *, purge: bool, yes: bool, as_json: bool
) -> None:
    """Delete the hosts' lines from the fleet file, apply it, and expel them from the ring.

    The services keep their releases. A host whose line is already gone must be given as USER@HOST.
    Without --purge, its data stays. Beside fleet.toml, you can also run this command as
    `stead host remove`.

    Example:  stead host remove app3.example.org --purge
    """
    present, file = select_fleet(selector), Selector.parse(selector).file
    entries = list(dict.fromkeys(find_entry(present, host) for host in hosts))
    if not set(present.ssh_hosts) - set(entries):
        raise UsageError(present.source, "would have no SSH hosts left", next="stead down --purge")
    text = read_text(present.path, limit=HOST_FILE_MAX)
    table: tuple[str, ...] = ("hosts",)
    if present.environment != PRODUCTION:
        table = ("environments", present.environment, *table)
    for entry in set(entries) & present.hosts.keys():
        text = delete_value(text, (*table, entry), thing=file)
    for label in present.addresses.keys() & {Login.parse(entry).label for entry in entries}:
        text = delete_value(text, (*table[:-1], "fleet", "addresses", label), thing=file)
    fleet = parse_fleet_file(loads(text, thing=file), file, present.environment)
    with Connections(fleet, former_entries=entries) as connections:
        connections.acquire_fleet_mutex([*fleet.ssh_hosts, *entries], "host remove")
        state = fetch_fleet_state(fleet)
        removal = survey_removal(connections, entries, state, list_shared_hosts(state))
        surveys = removal.surveys
        refuse_unknown_hosts(connections, set(entries) - present.hosts.keys(), state)
        member_ids = identify_members(connections, entries, state)
        if purge:
            refuse_shared_hosts(state, member_ids, is_purge=True)
        jobs = teardown.select_jobs(connections, surveys, wait_s)
        plan = running_jobs.plan(jobs)
        plan += [f"remove {entry} from the fleet {fleet.name} and from {file}" for entry in entries]
        plan += teardown.describe(connections, surveys, purge=purge)
        connections.choose_contact(fleet.ssh_hosts)
        ring_state = connections.read_state(connections.contact)
        lost = list_lost_backups(ring_state, member_ids)
        unreachable = [entry for entry in entries if entry in connections.failures]
        lost_ids = identify_members(connections, unreachable, state)
        rotations = choose_rotations(ring_state, lost_ids, fleet.services)
        plan += [f"rotate the secret {name}, which an unreachable host knows" for name in rotations]
        plan += filter(None, (describe_lost_backups(item, is_purge=purge) for item in lost))
        confirm_plan(plan, yes=yes)
        if removal.expelled_ids:
            expulsion.update_key_copy(connections, choose_key_copy(fleet))
        # The services move away first. Then the file is saved, and the hosts stop and leave the
        # ring.
        teardown.end_jobs(jobs)
        apply_without_hosts(fleet, text, state, rotations, yes=yes)
        path = present.path.resolve()
        write_atomic(path, text.encode(), mode=path.stat().st_mode & 0o777)
        if purge and surveys:
            replace_backups(Ring(SshClient(connections)), member_ids, entries)
        removal.finish(connections, choose_key_copy(fleet), purge=purge)
        # The user has confirmed that an unreachable host keeps its files, unless this is a purge.
        required = [entry for entry in entries if purge or entry not in unreachable]
        if failures := [
            connections.failures[key] for key in required if key in connections.failures
        ]:
            raise joined(failures)
    outcome = f"removed {', '.join(entries)} from the fleet {fleet.name}"
    if present.hosts.keys() & entries:
        outcome += f"; commit {file}"
    show_outcome({"fleet": fleet.name, "removed": entries}, outcome, as_json=as_json)


def find_entry(fleet: FleetFile, host: str) -> str:
    """Return the key of [hosts] that a name means, or the name itself if it is a former login."""
    labels = {Login.parse(entry).label: entry for entry in fleet.ssh_hosts}
    if (entry := labels.get(Login.parse(host).label)) is not None:
        return entry
    if "@" in host:
        return host
    if labels and (entry := find_named_entry(fetch_fleet_state(fleet), host)):
        return entry
    raise NotFoundError(
        f"host {host}",
        f"is not an SSH host of {fleet.source}{did_you_mean(host, labels)}",
        next="if its line is already gone, give its login as USER@HOST",
    )


def find_named_entry(state: FleetState, name: str) -> str:
    """Return the SSH login of the member that the status shows under a name, or ""."""
    member_ids = {host.member_id for host in state.hosts if host.target == name}
    declared = state.declaration.hosts.items()
    return next((key for key, host in declared if "@" in key and host.member_id in member_ids), "")


def refuse_unknown_hosts(
    connections: Connections, entries: Iterable[str], state: FleetState
) -> None:
    """Refuse a former host that cannot be expelled, because its member ID is unknown."""
    for entry in entries:
        if entry in connections.failures and entry not in state.declaration.hosts:
            raise UnavailableError(
                entry,
                "cannot be reached, and the ring no longer knows which member had this login",
                next="find its name with stead ring members, and run stead ring expel NAME",
            )


def replace_backups(ring: Ring, leaving_ids: Collection[str], entries: Sequence[str]) -> None:
    """Back up each service that loses backups on a remaining host, or else refuse the purge."""
    state = ring.fetch_state()
    placed = place_services(state.fleet.declaration, state)
    names = {item.service for item in list_lost_backups(state, leaving_ids) if item.is_listed}
    for name in sorted(names):
        status = get_status(state, name)
        if not (status.place and placed[name].difference(leaving_ids)):
            continue  # It no longer runs in the fleet, or is no longer backed up.
        is_stopped = not state.fleet.declaration.services[name].parse().should_run
        if is_stopped and status.saved_by and status.saved_by not in leaving_ids:
            continue  # It cannot be backed up, and its newest backup stays.
        say(f"backing up {name} on a remaining host")
        try:
            hosts = status.separate_hosts or [choose_host(state, name)]
            if not set(hosts).isdisjoint(leaving_ids):
                raise UnavailableError(f"service {name}", "is still backed up by a leaving host")
            for host in hosts:
                ring.send_to(host, BackUpService(service=name))
        except SteadError as error:
            raise UnavailableError(
                summarize_names(entries),
                f"has left the file, but was not purged, because {name} has no new backup: {error}",
                next=f"once {name} runs on a remaining host, and stead backup --service {name} "
                "succeeds, run stead host remove "
                f"{' '.join(entries)} --purge",
            ) from error


def apply_without_hosts(
    fleet: FleetFile, text: str, state: FleetState, rotations: tuple[str, ...], *, yes: bool
) -> None:
    """Apply the edited text with the running releases, whatever the working tree's sources are."""
    clone = find_clone(str(fleet.path))
    if clone is not None and hash_text(text) != clone.checkout.file_hash:
        # The file is saved only once the hosts have left.
        checkout = replace(clone.checkout, dirty=True, file_hash=hash_text(text))
        clone = replace(clone, checkout=checkout)
    options = ApplyOptions(
        root=None,
        dry_run=False,
        yes=yes,
        can_prompt=has_terminal(),
        as_json=False,
        wait_s=FLEET_WAIT_S,
        rotated_secrets=rotations,
        clone=clone,
        expels_hosts=False,
        holds_fleet_mutex=True,
        builds=BuildOptions(pinned=state.declaration.list_built_releases()),
    )
    with redirect_stdout(sys.stderr):  # The command prints only its own result.
        apply_anywhere(fleet, options)
