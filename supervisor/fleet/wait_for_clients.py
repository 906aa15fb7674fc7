"""Keep a removed instance running until its clients, which restart in turns, have left it.

The *clients* are the members of the groups that bind the service.

- If the service is moving to other hosts, the instance is *withdrawn* from its clients' binds, and
  waits for those that restart. A leader is not withdrawn.
- If no other host is to run it, the instance waits for the clients that are still declared.

A client takes a *turn* to restart, which it publishes in the census while it waits or restarts.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from supervisor.base import clock
from supervisor.model.groups.census import GroupMember, TurnStep
from supervisor.service.instance import Service

QUIET_S: Final = 5.0  # A client that has asked for no turn in this time needs no restart.


def is_switching(client: GroupMember) -> bool:
    return client.turn is not None and client.turn.step not in (TurnStep.IDLE, TurnStep.FAILED)


class Withdrawal:
    """One wait for a service's clients. It ends if they make no progress within its deadline."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._busy_at = clock.now()  # When a client was last awaited.
        self._progress_at = clock.now()  # When a client has last finished.
        # A client is given by its service and its member ID.
        self._awaited: set[tuple[str, str]] = set()
        self._finished: set[tuple[str, str]] = set()

    def is_complete(self, declared: Collection[str], *, is_moving: bool) -> bool:
        """Return whether the service may stop. `declared` has the names of all services."""
        service, census, now = self._service, self._service.host.census, clock.now()
        group = str(service.spec.service_group)
        clients = census.list_clients(group)
        if not clients or not service.serving:
            return True
        # A leader hands over when it stops, and the last instance has nobody to send clients to.
        own_id, leader = service.host.sys.member_id, census.leader(group)
        service.published.set_withdrawn(
            is_withdrawn=is_moving and (leader is None or leader.sys.member_id != own_id)
        )
        awaited = {
            (client.group.service, client.sys.member_id)
            for client in clients
            if (is_switching(client) if is_moving else client.group.service in declared)
        }
        if finished := self._awaited - awaited - self._finished:
            self._finished |= finished
            self._progress_at = now
        self._awaited = awaited
        if awaited:
            self._busy_at = now
        is_overdue = now >= self._progress_at + service.spec.policy.deadline_s
        return is_overdue or now >= self._busy_at + QUIET_S

    def cancel(self) -> None:
        if not self._service.is_unloading:
            self._service.published.set_withdrawn(is_withdrawn=False)
