"""The background components (parts) that a supervisor runs alongside its services.

To add a component, implement `HostPart` (supervisor/base/part.py) and yield it from `create_parts`,
or from a feature's hook of that name.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from typing import TYPE_CHECKING

from supervisor.api import file_watch
from supervisor.api.conflicts.settler import ConflictSettler
from supervisor.api.feature_hooks import HOOKS
from supervisor.api.lock.keeper import LockKeeper
from supervisor.api.lock.state_marker import mark_locked_state
from supervisor.base.part import FunctionPart, HostPart
from supervisor.cluster.lease.electors import Electors
from supervisor.cluster.rollout.alarm_reader import AlarmReader
from supervisor.cluster.rollout.channel_poller import ChannelPoller
from supervisor.ring.admission.secret_permits import SecretPermits
from supervisor.ring.key_fetch.fetcher import KeyFetcher
from supervisor.service import channel_updates
from supervisor.service.logs.compress import compress_periodically

if TYPE_CHECKING:
    from supervisor.api.host import Host


def create_parts(host: Host, listeners: Iterable[HostPart] = ()) -> Iterator[HostPart]:
    """Yield the host's components in startup order.

    They are shut down in reverse order, so logs are shipped first, then leases are released, and
    finally the host leaves its Auto Scaling group.
    """
    settings = host.settings
    yield host.lifecycle
    yield host.sync
    yield host.leases
    yield host.firewall
    yield from listeners
    yield host.remote
    yield KeyFetcher(host.ring, host.random_source)
    yield ConflictSettler(host)
    yield LockKeeper(host)
    yield FunctionPart("files", partial(file_watch.watch_files, host))
    yield FunctionPart("updates", partial(channel_updates.follow_channels, host))
    yield host.rollout_driver
    yield ChannelPoller(host, host.rollouts, host.proposer)
    yield AlarmReader(host, host.rollouts)
    yield Electors(host, host.leases, host.lifecycle.count_volumes)
    yield FunctionPart("log compressor", partial(compress_periodically, host))
    yield FunctionPart("state format", partial(mark_locked_state, host))
    yield host.secrets
    yield SecretPermits(
        host.ring,
        host.clouds,
        host.secrets,
        sends_proof=settings.aws_identity,
        say=partial(host.journal.write, "secret"),
    )
    for feature in HOOKS:
        yield from feature.create_parts(host)
