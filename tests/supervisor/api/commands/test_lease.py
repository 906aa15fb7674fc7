"""Tests of the supervisor's handlers for `stead lease`.

A lease is the time-limited right to lead a service group. The electorate is the set of hosts that
vote on it.
"""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec.structs import replace

from steadlib.errors import ConflictError
from supervisor.api.commands import table
from supervisor.base import clock
from supervisor.cluster.lease.core import documents
from supervisor.cluster.lease.core.lease import Snapshot
from supervisor.model.groups import at_risk
from supervisor.model.groups.at_risk import encode_risk_fact
from supervisor.model.settings import RingSettings
from supervisor.model.spec.spec import ServiceGroup
from tests.support.gateway.fake_host import FakeHost, fake_host

GROUP = ServiceGroup("web", "default")


async def set_electorate(host: FakeHost, preset: str, *hosts: str) -> float:
    """Set the electorate from a host with this timing preset and return the lease duration."""
    host.settings = replace(host.settings, ring=RingSettings(preset=preset))
    row = await table.dispatch_request(
        host.host,
        {"command": "lease electorate", "group": str(GROUP), "hosts": list(hosts)},
        lambda _: None,
    )
    return float(row["lease_s"])


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("first_preset", "second_preset", "lease_s"), [("local", "lan", 8.0), ("lan", "local", 20.0)]
)
async def test_the_first_electorate_sets_the_duration_of_leases(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    first_preset: str,
    second_preset: str,
    lease_s: float,
) -> None:
    """A later change from a host with another preset keeps the duration.

    A restarted elector may already have accepted a lease of that length.
    """
    async with fake_host(tmp_path) as host:
        ring, put = host.ring, host.ring.put

        async def put_document(key: str, body: bytes, **_) -> None:
            put(key, body)

        monkeypatch.setattr(ring, "put", put_document)
        ring.add_member(2, "h2")
        assert await set_electorate(host, first_preset, "h1") == lease_s
        # The host acknowledges the first electorate before it is changed.
        electorate = host.leases.electorate(GROUP)
        assert electorate is not None
        ring.node.publish(
            {
                documents.fact_name(GROUP): documents.encode_snapshot(
                    Snapshot(electorate=electorate.revision)
                )
            },
            clock.now(),
        )
        assert await set_electorate(host, second_preset, "h1", "h2") == lease_s


@pytest.mark.asyncio
async def test_host_at_risk_of_termination_is_not_promoted(tmp_path: Path) -> None:
    """The host would give up leadership immediately, so the error suggests pinning it instead."""
    async with fake_host(tmp_path) as host:
        host.ring.put(
            documents.electorate_key(GROUP),
            documents.encode_electorate((host.ring.members.me.id,)),
        )
        # The host announces that it may be terminated soon.
        host.ring.node.publish({at_risk.FACT_NAME: encode_risk_fact("it may end")}, clock.now())
        with pytest.raises(
            ConflictError, match="would immediately give up leadership: it may end"
        ) as raised:
            await table.dispatch_request(
                host.host,
                {"command": "lease promote", "group": str(GROUP), "host": "h1"},
                lambda _: None,
            )
        assert raised.value.next == f"stead lease pin {GROUP} h1"
