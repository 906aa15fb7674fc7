"""Tests for the depot's /metrics and /ready endpoints."""

from __future__ import annotations

import time
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.postgres import Database
from tests.support.depot.running_depot import running_depot
from tests.support.depot.storage_failures import depot_with_object_store
from tests.support.depot.storage_fixtures import in_postgres

pytestmark = pytest.mark.asyncio


async def test_metrics_count_requests_and_packages(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.create_acme_origin()
        assert (await depot.upload(artifact(tmp_path / "w"), token)).status == 201
        await depot.request("/depot/origins/none", method="PROPFIND")
        async with depot.session.get(depot.url + "/metrics") as response:
            samples = {
                (sample.name, *sample.labels.values()): sample.value
                for family in text_string_to_metric_families(await response.text())
                for sample in family.samples
            }
    assert samples["stead_depot_packages",] == 1
    assert samples["stead_depot_requests_total", "POST", "201"] == 3  # origin, key, package
    # Unusual methods such as PROPFIND share the label "other".
    assert samples["stead_depot_requests_total", "other", "405"] == 1
    assert samples["stead_depot_request_seconds_count",] == 4
    assert samples["stead_depot_request_seconds_bucket", "+Inf"] == 4
    assert samples["stead_depot_writable",] == 1


async def test_a_depot_is_ready_for_reads_when_its_disk_has_failed(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:

        async def get_readiness() -> object:
            async with depot.session.get(depot.url + "/ready") as response:
                return response.status, await response.json()

        assert await get_readiness() == (200, {"reads": True, "writes": True})
        depot.store.catalog.has_disk_failed = True
        assert await get_readiness() == (
            200,
            {"reads": True, "writes": False, "cause": "is read-only because its disk failed"},
        )
        depot.store.catalog.has_disk_failed = False  # Allow a clean shutdown.


@pytest.mark.slow
async def test_probes_report_object_store_failures_using_cached_checks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Metadata lookups still work, so the depot stays ready.

    Probes reuse the outcome of recent requests, or share a single check.
    """
    clock = [time.monotonic()]
    async with depot_with_object_store(tmp_path, monkeypatch) as (objects, depot, owner):
        for health in (
            depot.store.blobs.read_health,
            depot.store.blobs.write_health,
            depot.store.write_health,
        ):
            health._clock = lambda: clock[0]

        async def probe() -> tuple[object, float, float]:
            """Return the body of /ready, and the `blobs_up` and `writable` metrics."""
            async with depot.session.get(depot.url + "/ready") as response:
                assert response.status == 200
                readiness = await response.json()
            async with depot.session.get(depot.url + "/metrics") as response:
                samples = {
                    sample.name: sample.value
                    for family in text_string_to_metric_families(await response.text())
                    for sample in family.samples
                }
            return readiness, samples["stead_depot_blobs_up"], samples["stead_depot_writable"]

        healthy = {"reads": True, "writes": True}, 1, 1
        assert await probe() == healthy
        objects.request_counts.clear()
        assert [await probe() for _ in range(5)] == [healthy] * 5
        assert objects.request_counts.total() == 0
        # The store becomes unreachable. Advancing the clock expires the 5-second result cache.
        clock[0] += 10
        objects.refusal = "away"
        unreachable = (
            {"reads": False, "writes": False, "cause": "its object store is not responding"},
            0,
            0,
        )
        assert [await probe() for _ in range(5)] == [unreachable] * 5
        assert objects.request_counts.total() == 2  # one check and one retry
        # The store recovers.
        clock[0] += 10
        objects.refusal = ""
        assert await probe() == healthy
        # The store rejects only writes. The probes learn this from the failed upload.
        objects.refusal, objects.writes = "full", True
        assert (await depot.upload(artifact(tmp_path / "w", ident("new")), owner)).status == 507
        assert await probe() == (
            {"reads": True, "writes": False, "cause": "its object store is full"},
            1,
            0,
        )
        clock[0] += 10
        objects.refusal = ""
        assert await probe() == healthy
        # The write checks leave no objects behind.
        assert not [name for name in objects.objects if "probe" in name]


@pytest.mark.slow
async def test_metrics_are_served_while_the_database_is_down(
    tmp_path: Path, postgres: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    with in_postgres(postgres, monkeypatch):
        async with running_depot(tmp_path) as depot:
            with postgres.outage():
                async with depot.session.get(depot.url + "/ready") as response:
                    assert (response.status, await response.json()) == (
                        503,
                        {
                            "reads": False,
                            "writes": False,
                            "cause": "its database is not responding",
                        },
                    )
                async with depot.session.get(depot.url + "/metrics") as response:
                    text = await response.text()
            assert "stead_depot_catalog_up 0.0" in text
            assert "stead_depot_requests_total" in text
