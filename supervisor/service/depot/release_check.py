"""In a locked ring, download a group's release only if it is approved or in the host's channel.

A member of the group may start a rollout on its own. Every other member therefore checks the
release against the channel that is named in its own spec.
"""

from __future__ import annotations

from typing import Protocol

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from steadlib.errors import TrustError
from steadlib.recovery import Recovery
from supervisor.model.spec.spec import ServiceSpec
from supervisor.ring.lock.core.intents import list_approved_releases
from supervisor.ring.member import Ring
from supervisor.service.depot.depot_access import Depots


class ReleaseHost(Protocol):
    @property
    def ring(self) -> Ring: ...
    @property
    def installed_packages(self) -> InstalledTree: ...
    @property
    def depots(self) -> Depots: ...


async def check_release(host: ReleaseHost, spec: ServiceSpec, release: Ident) -> None:
    """Raise TrustError unless this host may install a release that the ring has chosen."""
    if not host.ring.lock.is_locked or not release.is_full or release == spec.ident:
        return
    group = spec.service_group
    approved = list_approved_releases(
        f"group/{group}/change", host.ring.lock.trust, host.ring.records
    )
    if str(release) in approved or host.installed_packages.find(release) is not None:
        return
    if not await host.depots.is_in_channel(spec.url, release, channel=spec.channel):
        raise TrustError(
            f"release {release}",
            f"is not in channel {spec.channel}, and no operator has approved it for {group}",
            next=f"stead rollout start {group} --release RELEASE",
            recovery=Recovery.NEEDS_OPERATOR,  # A running service keeps its release.
        )
