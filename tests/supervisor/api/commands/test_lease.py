"""`stead lease …` on the supervisor's side."""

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


async def declare(found: FakeHost, preset: str, *hosts: str) -> float:
    """Declare the electorate on a host with this preset; the duration of its leases."""
    found.settings = replace(found.settings, ring=RingSettings(preset=preset))
    row = await table.dispatch_request(
        found.host,
        {"command": "lease electorate", "group": str(GROUP), "hosts": list(hosts)},
        lambda _: None,
    )
    return float(row["lease_s"])


@pytest.mark.asyncio
@pytest.mark.parametrize(
    ("first", "then", "lease_s"), [("local", "lan", 8.0), ("lan", "local", 20.0)]
)
async def test_the_first_electorate_sets_the_duration_of_leases(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, first: str, then: str, lease_s: float
) -> None:
    """A change on a host with another preset keeps it: a restarted elector may have accepted a
    lease of that duration.
    """
    async with fake_host(tmp_path) as found:
        ring, put = found.ring, found.ring.put

        async def put_document(key: str, body: bytes, **_) -> None:
            put(key, body)

        monkeypatch.setattr(ring, "put", put_document)
        ring.meet(2, "h2")
        assert await declare(found, first, "h1") == lease_s
        electorate = found.leases.electorate(GROUP)
        assert electorate is not None
        ring.node.publish(
            {
                documents.fact_name(GROUP): documents.encode_snapshot(
                    Snapshot(electorate=electorate.revision)
                )
            },
            clock.now(),
        )
        assert await declare(found, then, "h1", "h2") == lease_s


@pytest.mark.asyncio
async def test_a_host_that_may_soon_end_is_not_promoted(tmp_path: Path) -> None:
    """It would hand over again at once. A pin is an order that it follows."""
    async with fake_host(tmp_path) as found:
        found.ring.put(
            documents.electorate_key(GROUP),
            documents.encode_electorate((found.ring.members.me.id,)),
        )
        found.ring.node.publish({at_risk.FACT_NAME: encode_risk_fact("it may end")}, clock.now())
        with pytest.raises(
            ConflictError, match="would immediately give up leadership: it may end"
        ) as raised:
            await table.dispatch_request(
                found.host,
                {"command": "lease promote", "group": str(GROUP), "host": "h1"},
                lambda _: None,
            )
        assert raised.value.next == f"stead lease pin {GROUP} h1"
