"""Tests for the way of an environment from the results directory through a depot to a host."""

import asyncio
import random
from dataclasses import replace

import pytest

from depot.client.api import Depot
from depot.client.artifacts import DeltaDownloaded, Downloaded, Downloading
from depot.client.install import install, install_file
from depot.client.upload import Publisher
from hart.archive.package_format import PackageFormat
from hart.installed.tree import InstalledTree
from hart.root import Root
from tests.support.builder.conda_mirror import PLACEHOLDER, render_plan
from tests.support.builder.conda_plans import pin_plan
from tests.support.depot.running_depot import running_depot

pytestmark = [pytest.mark.slow, pytest.mark.asyncio]


async def test_the_results_suffice_for_an_installation(workshop, tmp_path):
    built = await asyncio.to_thread(workshop.build, workshop.plan(render_plan(["conda:tool"])))
    assert list(workshop.options.results.glob("*.hart")) == [built.result]
    tree = InstalledTree(Root(tmp_path / "host"))
    report = await install_file(None, tree, workshop.keys, built.result, target=tree.target)
    assert len(report.new) == 2


@pytest.mark.parametrize("case", ["small application", "large application", "archives", "modified"])
async def test_a_changed_environment_is_downloaded_as_a_delta(mirror, workshop, tmp_path, case):
    """The host's root is not /hab, so its files differ from those in the older archive."""
    noise = random.Random(1).randbytes(100_000).hex()
    mirror.add("large", "1", files={"text": PLACEHOLDER + noise, "data": f"{PLACEHOLDER}\0{noise}"})
    step = "" if case == "small application" else 'seq 100000 >"$out/numbers"'
    plan = workshop.plan(render_plan(["conda:large", "conda:tool"], install=step))
    workshop.options = replace(workshop.options, formats=tuple(PackageFormat))
    tree, events = InstalledTree(Root(tmp_path / "host")), []

    async def ship(depot):
        await asyncio.to_thread(pin_plan, workshop, plan)
        built = await asyncio.to_thread(workshop.build, plan)
        # Like another machine, this publisher has no artifact cache.
        publisher = Publisher(depot, workshop.keys, [], channel=None, force=False, watch=id)
        environment, _ = await publisher.publish(built.result)
        assert environment.evidence
        events.clear()
        options = {"progress": events.append, "needs_archive": case == "archives"}
        report = await install(
            depot, tree, workshop.keys, built.ident, channel="stable", target=tree.target, **options
        )
        return report.new

    def list_idents(kind):
        return {event.ident for event in events if isinstance(event, kind)}

    async with (
        running_depot(tmp_path / "depot") as server,
        Depot(server.url, token=await server.create_acme_origin()) as depot,
    ):
        old, _ = await ship(depot)
        if case == "modified":
            (tree.get(old).path / "text").write_text(noise[::-1] * 2)
        mirror.add("base", "1.1")
        new, application = await ship(depot)
    expected = {"small application": {new}, "modified": set()}.get(case, {new, application})
    assert list_idents(DeltaDownloaded) == expected
    assert list_idents(Downloaded) == {new, application} - expected
    assert new in list_idents(Downloading)  # A supervisor removes only what it has downloaded.
    assert tree.verify(tree.get(new), workshop.keys.public) == []
    assert list(tree.get(old).path.parent.iterdir()) == [tree.get(old).path]
    if case == "archives":
        assert len(list(tree.root.artifacts.glob("*.hart"))) == 4
