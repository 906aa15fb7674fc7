"""Stop a fleet's SSH hosts, or remove Stead and all data from them.

A *survey* inspects each host first, and stops the command if a host belongs to another ring or also
runs a project. To *purge* a host is to delete Stead and its data instead of only stopping it. A
host is named by its *entry* in [hosts].
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from stead.fleet.ssh import rules
from stead.fleet.ssh.connections import Connections
from stead.fleet.ssh.operations import PurgeHost, StopHost
from stead.fleet.ssh.rules import HostSurvey
from stead.hosts.host import map_concurrently
from steadlib.cli.live_line import show_still_running
from steadlib.errors import ConflictError, ErrorCode, SteadError, StorageError
from steadlib.listing import summarize_names

# This deletes what builds on a host have left in the login user's state directory. Other people
# share that directory's parent, but Stead is gone from the host by then.
DELETE_BUILDS_SCRIPT: Final = """
state=${XDG_STATE_HOME:-$HOME/.local/state}
[ -d "$state/stead/people" ] || exit 0
chmod -R u+w "$state/stead/people"
rm -rf --one-file-system "$state/stead/people"
rmdir -p "$state/stead" 2>/dev/null || true
"""


def survey_hosts(connections: Connections, entries: Sequence[str]) -> dict[str, HostSurvey]:
    """Return the reachable hosts that have Stead. Raise an error if one has other owners."""
    surveys: dict[str, HostSurvey] = {}

    def inspect(entry: str) -> None:
        surveys[entry] = connections.survey(entry)

    connections.try_each(inspect, entries)
    surveys = {
        entry: surveys[entry]
        for entry in entries
        if entry in surveys and surveys[entry].system.stead_release
    }
    rules.check_membership(connections.fleet.name, surveys)

    def check(entry: str) -> None:
        try:
            connections.open_agent(entry).call(StopHost(dry_run=True))
        except SteadError as error:
            if error.error_code != ErrorCode.UNKNOWN_COMMAND:
                raise
            cause = "runs a version of Stead that is too old for this command"
            raise ConflictError(entry, cause, next="stead apply fleet.toml") from None

    map_concurrently(surveys, check)
    return surveys


def describe(connections: Connections, surveys: dict[str, HostSurvey], *, purge: bool) -> list[str]:
    lines = []
    for entry, survey in surveys.items():
        services = summarize_names(survey.system.services) or "the supervisor"
        host = connections.introduce(entry)
        if purge:
            lines.append(f"{host}: stop {services}; delete Stead and all data, logs and secrets")
        else:
            lines.append(f"{host}: stop {services}; keep all data")
        if purge and survey.has_own_depot:
            lines.append(f"{host}: delete the depot, with its channels and all uploaded releases")
    return lines


def stop_hosts(connections: Connections, entries: Sequence[str], *, purge: bool) -> None:
    """Stop the hosts at the same time. A failure is recorded in `connections`."""
    connections.lock(entries, "down")

    def stop(entry: str) -> None:
        host = connections.open_agent(entry)
        if not purge:
            host.call(StopHost())
            host.say("stopped")
        elif remaining := host.call(PurgeHost()):
            raise StorageError(
                host.shown_name,
                f"still has {summarize_names(remaining)}",
                next="delete these by hand; Stead deletes neither mounts nor the files of others",
            )
        else:
            host.ssh.run(DELETE_BUILDS_SCRIPT, as_root=False)
            host.say("deleted Stead and all data")

    with show_still_running("the teardown"):
        connections.try_each(stop, entries)
