"""Show the progress of a project's rollout, and keep lost hosts from blocking it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

from stead.project.hosts import Host, Hosts
from steadlib.cli.console import say
from steadlib.errors import ConflictError, NotFoundError
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.progress import RolloutEvent, get_event
from supervisor.client.rollout_progress import show_progress
from supervisor.model.messages.deploy import SkipHost
from supervisor.model.messages.ring import ListMembers


@contextmanager
def follow_rollout(hosts: Hosts, host: Host) -> Iterator[ProgressCallback]:
    """Yield the progress callback for a request to `host` that waits for a rollout."""
    with show_progress(indent="  ") as show:

        def on_progress(message: str) -> None:
            event = get_event(message)
            is_blocked = isinstance(event, RolloutEvent) and event.can_skip
            if not (is_blocked and hosts.unreachable and skip_lost_hosts(hosts, host)):
                show(message)

        yield on_progress


def skip_lost_hosts(hosts: Hosts, host: Host) -> bool:
    """Skip the hosts that neither this machine nor the ring can reach. Return whether any were."""
    logins = set(map(str, hosts.unreachable))
    has_skipped = False
    with closing(Host(host.ssh)) as second:  # The first connection may be waiting for the rollout.
        dead = {row.member for row in second.send(ListMembers()).rows if row.health != "alive"}
        for member in hosts.project_record.hosts.values():
            if member.login in logins and member.member_id in dead:
                request = SkipHost(
                    group=hosts.project.group, host=member.member_id, by=hosts.user_name
                )
                with suppress(NotFoundError, ConflictError):  # It has been skipped already.
                    second.send(request)
                    say(f"  continuing without {member.login}, which is updated when it returns")
                    has_skipped = True
    return has_skipped
