"""Periodically check the services, their waits and other features, and publish the symptoms.

A `Symptom` is a currently observed failure. The published record has the stored name `findings`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from steadlib.limits import HOST_WATCH_S
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.features.symptoms.core import findings
from supervisor.features.symptoms.core.incidents import RING_GROUP, Symptom
from supervisor.features.symptoms.failed_joins import check_joins
from supervisor.features.symptoms.service_watch import ServiceWatch
from supervisor.features.symptoms.unapplied_changes import (
    check_conflicts,
    check_lock,
    check_unapplied_changes,
)
from supervisor.model.storage.announced_services import read_announced_services

if TYPE_CHECKING:
    pass

SYNC_TIMEOUT_S: Final = 60.0  # The maximum wait for the ring's state before the first check.


class SymptomSource(HostPart):
    """A part through which another feature reports its failures."""

    async def list_symptoms(self) -> Iterable[Symptom]:
        """Return the current symptoms. `SymptomWatch` calls this periodically."""
        raise NotImplementedError


class SymptomWatch(HostPart):
    """The component that runs the checks and publishes their symptoms to the ring."""

    name = "certificate and project monitoring"

    def __init__(
        self, host: Host, other_checks: Sequence[Callable[[], Iterable[Symptom]]] = ()
    ) -> None:
        self._host, self._other_checks = host, other_checks
        self._symptoms: dict[str, Symptom] = {}
        self.service_watch = ServiceWatch(host)
        self._lock = asyncio.Lock()

    def facts(self) -> dict[str, bytes]:
        """Return the records that this host publishes, by name."""
        if not self._symptoms:
            return {}
        hostname = self._host.sys.hostname
        return {findings.FACT_NAME: findings.encode_symptoms(self._symptoms.values(), hostname)}

    async def run(self) -> None:
        await self._host.sync.wait_for_initial_sync(SYNC_TIMEOUT_S)
        while True:
            await self.check()
            await asyncio.sleep(HOST_WATCH_S)

    async def check(self) -> list[Symptom]:
        """Run all checks now, and publish and return their symptoms."""
        async with self._lock:
            await self._run_checks()
            return list(self._symptoms.values())

    async def _run_checks(self) -> None:
        host = self._host
        symptoms: list[Symptom] = []
        for part in host.parts:
            if isinstance(part, SymptomSource):
                symptoms += await part.list_symptoms()
        symptoms += check_unapplied_changes(host)
        symptoms += check_conflicts(host)
        symptoms += check_lock(host)
        # The services that the host's bootstrap loads matter only if a load has failed.
        if host.load_errors:
            bootstrap_services = await asyncio.to_thread(read_announced_services, host.root.sup)
            symptoms += check_joins(host, bootstrap_services)
        else:
            symptoms += check_joins(host, ())
        # A wait is not reported if the checks above already report its service.
        reported = {(symptom.group, symptom.topic) for symptom in symptoms if symptom.host}
        reported.discard((RING_GROUP, ""))  # This group is not a service.
        symptoms += [
            symptom
            for check in self._other_checks
            for symptom in check()
            if reported.isdisjoint({(symptom.group, ""), (symptom.group, symptom.topic)})
        ]
        symptoms += await self.service_watch.check()
        before = self._symptoms
        self._symptoms = {symptom.key: self._keep_start_time(symptom) for symptom in symptoms}
        if before != self._symptoms:
            host.sync.publish()
            host.changed.notify_all()

    def _keep_start_time(self, symptom: Symptom) -> Symptom:
        previous = self._symptoms.get(symptom.key)
        if previous is None:
            return symptom
        return replace(symptom, failure=replace(symptom.failure, since=previous.failure.since))
