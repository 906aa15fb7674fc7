"""Connect to a fleet's hosts, which are either listed in its file or run by AWS."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from stead.files.fleet_file import FleetFile
from stead.targets.cloud import RingKeyCopy
from stead.targets.ssh.connections import Connections
lazy from stead.targets.aws.instance_logins import open_instances
lazy from stead.targets.aws.ring_key import update_ring_key


@contextmanager
def connect_to_fleet(fleet: FleetFile) -> Iterator[Connections]:
    with ExitStack() as cleanup:
        is_on_aws = bool(fleet.aws_roles) and not fleet.ssh_hosts
        cloud = cleanup.enter_context(open_instances(fleet)) if is_on_aws else None
        yield cleanup.enter_context(Connections(fleet, cloud=cloud))


def choose_key_copy(fleet: FleetFile) -> RingKeyCopy | None:
    return update_ring_key if fleet.aws_roles else None
