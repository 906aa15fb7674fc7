"""The background components (parts) that a supervisor runs alongside its services.

To add a component, implement `HostPart` (supervisor/base/part.py) and yield it from `create_parts`.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING

from supervisor.api import file_watch
from supervisor.api.conflicts.settler import ConflictSettler
from supervisor.api.feature_hooks import load_features
from supervisor.api.lock.keeper import LockKeeper
from supervisor.api.lock.state_marker import mark_locked_state
from supervisor.api.package_cleanup import PackageCleaner
from supervisor.base.part import FunctionPart, HostPart
from supervisor.cluster.lease.electors import Electors
from supervisor.cluster.rollout.alarm_reader import AlarmReader
from supervisor.cluster.rollout.channel_poller import ChannelPoller
from supervisor.features.certificates.keeper import CertificateKeeper
from supervisor.features.drift.drift_repair import DriftRepair
from supervisor.features.events.recorder import Recorder
from supervisor.features.log_forwarding.cloudwatch import CloudWatch
from supervisor.features.log_forwarding.journald import Journald
from supervisor.features.metrics.sampler import Sampler
from supervisor.features.notifications.notifier import Notifier
from supervisor.features.notifications.stored_webhook import StoredWebhook
from supervisor.features.notifications.targets import create_sender
from supervisor.features.pipeline.release_reporter import ReleaseReporter
from supervisor.features.restore.driver import RestoreDriver
from supervisor.features.restore.recorder import HistoryRecorder
from supervisor.features.snapshots.keeper import SnapshotKeeper
from supervisor.features.symptoms.host_watch import HostWatch
from supervisor.features.symptoms.symptom_watch import SymptomWatch
from supervisor.features.symptoms.waits import WaitWatch
from supervisor.features.target_watch.stale_target_cleanup import StaleTargetCleaner
from supervisor.features.target_watch.target_health import TargetHealth
from supervisor.ring.admission.secret_permits import SecretPermits
from supervisor.ring.key_fetch.fetcher import KeyFetcher
from supervisor.service import channel_updates
from supervisor.service.logs.compress import compress_periodically

if TYPE_CHECKING:
    from supervisor.api.gateway.server import Gateway
    from supervisor.api.host import Host


def create_parts(host: Host, gateway: Gateway | None) -> Iterator[HostPart]:
    """Yield the host's components in startup order.

    They are shut down in reverse order, so logs are shipped first, then leases are released, and
    finally the host leaves its Auto Scaling group.
    """
    settings = host.settings
    yield host.lifecycle
    yield host.sync
    yield host.leases
    yield host.firewall
    if gateway is not None:
        yield gateway
    yield host.remote
    yield KeyFetcher(host.ring, host.random_source)
    yield ConflictSettler(host)
    yield LockKeeper(host)
    yield FunctionPart("files", partial(file_watch.watch_files, host))
    yield FunctionPart("updates", partial(channel_updates.follow_channels, host))
    yield host.rollout_driver
    yield ChannelPoller(host, host.rollouts, host.proposer)
    yield AlarmReader(host, host.rollouts)
    history = HistoryRecorder(host)
    yield history
    if settings.package_cleanup:
        yield PackageCleaner(host, history)
    yield RestoreDriver(host)
    yield Electors(host, host.leases)
    yield DriftRepair(host)
    stale_target_cleaner = StaleTargetCleaner(host)
    yield stale_target_cleaner
    yield TargetHealth(host, stale_target_cleaner)
    yield FunctionPart("log compressor", partial(compress_periodically, host))
    yield FunctionPart("state format", partial(mark_locked_state, host))
    yield Sampler(host)
    yield host.secrets
    yield SecretPermits(
        host.ring,
        host.clouds,
        host.secrets,
        sends_proof=settings.aws_identity,
        say=partial(host.journal.write, "secret"),
    )
    problem_checks = [WaitWatch(host, host.lifecycle).list_overdue]
    if settings.ring_snapshot:
        keeper = SnapshotKeeper(host, settings.ring_snapshot)
        problem_checks.append(keeper.list_problems)
        yield keeper
    yield CertificateKeeper(host)
    if settings.journald:
        yield Journald(host)
    for target in dict.fromkeys(settings.notify):
        yield Notifier(
            host,
            host.rollouts,
            target,
            create_sender(
                target, ring=settings.ring.name, environ=host.environ, clouds=host.clouds
            ),
        )
    yield StoredWebhook(host, host.rollouts)
    yield HostWatch(host)
    yield SymptomWatch(host, problem_checks)
    yield Recorder(host, host.rollouts)
    if settings.report_releases:
        yield ReleaseReporter(host)
    if settings.cloudwatch:
        yield CloudWatch(host, settings.cloudwatch)
    for feature in load_features():
        yield from feature.create_parts(host)
