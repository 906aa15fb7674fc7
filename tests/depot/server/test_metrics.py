"""What a depot tells monitoring."""

from __future__ import annotations

import time
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.support.depot.artifacts import artifact, ident
from tests.support.depot.postgres import Database
from tests.support.depot.running_depot import running_depot
from tests.support.depot.storage_failures import in_object_store
from tests.support.depot.storage_fixtures import in_postgres

pytestmark = pytest.mark.asyncio


async def test_metrics_count_requests_and_packages(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:
        token = await depot.acme()
        assert (await depot.upload(artifact(tmp_path / "w"), token)).status == 201
        await depot.ask("/depot/origins/none", method="PROPFIND")
        async with depot.session.get(depot.url + "/metrics") as response:
            found = {
                (sample.name, *sample.labels.values()): sample.value
                for family in text_string_to_metric_families(await response.text())
                for sample in family.samples
            }
    assert found["stead_depot_packages",] == 1
    assert found["stead_depot_requests_total", "POST", "201"] == 3  # origin, key, package
    assert found["stead_depot_requests_total", "other", "405"] == 1
    assert found["stead_depot_request_seconds_count",] == 4
    assert found["stead_depot_request_seconds_bucket", "+Inf"] == 4
    assert found["stead_depot_writable",] == 1


async def test_a_depot_is_ready_for_reads_when_its_disk_has_failed(tmp_path: Path) -> None:
    async with running_depot(tmp_path) as depot:

        async def ready() -> object:
            async with depot.session.get(depot.url + "/ready") as response:
                return response.status, await response.json()

        assert await ready() == (200, {"reads": True, "writes": True})
        depot.store.catalog.has_disk_failed = True
        assert await ready() == (
            200,
            {"reads": True, "writes": False, "cause": "is read-only because its disk failed"},
        )
        depot.store.catalog.has_disk_failed = False  # for its end


@pytest.mark.slow
async def test_probes_learn_that_the_object_store_is_away_and_cost_it_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Look-ups go on, so the depot stays ready. What requests have found out counts, and else one
    question for all probes.
    """
    clock = [time.monotonic()]
    async with in_object_store(tmp_path, monkeypatch) as (objects, depot, owner):
        for use in (
            depot.store.blobs.read_health,
            depot.store.blobs.write_health,
            depot.store.write_health,
        ):
            use._clock = lambda: clock[0]

        async def probe() -> tuple[object, float, float]:
            async with depot.session.get(depot.url + "/ready") as response:
                assert response.status == 200
                found = await response.json()
            async with depot.session.get(depot.url + "/metrics") as response:
                samples = {
                    sample.name: sample.value
                    for each in text_string_to_metric_families(await response.text())
                    for sample in each.samples
                }
            return found, samples["stead_depot_blobs_up"], samples["stead_depot_writable"]

        well = {"reads": True, "writes": True}, 1, 1
        assert await probe() == well
        objects.asked.clear()
        assert [await probe() for _ in range(5)] == [well] * 5
        assert objects.asked.total() == 0
        clock[0] += 10
        objects.refusal = "away"
        away = (
            {"reads": False, "writes": False, "cause": "its object store is not responding"},
            0,
            0,
        )
        assert [await probe() for _ in range(5)] == [away] * 5
        assert objects.asked.total() == 2  # the question is repeated once
        clock[0] += 10
        objects.refusal = ""
        assert await probe() == well
        objects.refusal, objects.writes = "full", True
        assert (await depot.upload(artifact(tmp_path / "w", ident("new")), owner)).status == 507
        assert await probe() == (
            {"reads": True, "writes": False, "cause": "its object store is full"},
            1,
            0,
        )
        clock[0] += 10
        objects.refusal = ""
        assert await probe() == well
        assert not [name for name in objects.objects if "probe" in name]


@pytest.mark.slow
async def test_metrics_are_there_while_the_database_is_away(
    tmp_path: Path, postgres: Database, monkeypatch: pytest.MonkeyPatch
) -> None:
    """They are needed most then."""
    with in_postgres(postgres, monkeypatch):
        async with running_depot(tmp_path) as depot:
            with postgres.away():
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
