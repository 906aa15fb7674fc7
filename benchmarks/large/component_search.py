"""Measure a search for a component in a depot with 10,000 releases and 1,000 reporting hosts.

Each host runs five of 100 services, which have 300 components each. The peer is the search for a
package over the same reports. Both are timed as HTTP requests.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record
from depot import routes
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.evidence import AttestationFiles
from hart.evidence.bundle import BLAKE2B
from hart.evidence.envelope import Kind, Subject, sign
from tests.support.depot.artifacts import KEY
from tests.support.depot.catalog import make_metadata
from tests.support.depot.running_depot import RunningDepot, running_depot

SERVICES, SERVICES_PER_HOST, COMPONENTS = 100, 5, 300


def get_ident(number: int) -> str:
    return f"acme/app{number % SERVICES}/{number // SERVICES}/20260101000000"


async def publish(depot: RunningDepot, count: int) -> None:
    def add_packages(writer: SqliteWriter) -> None:
        owner = writer.ensure_account("alice")
        for number in range(count):
            writer.add_package(
                make_metadata(get_ident(number), checksum=f"{number:064x}"), owner.id
            )

    await depot.store.write(add_packages, by="alice")
    for number in range(SERVICES):  # The search does not read the other releases' files.
        names = ["openssl", *(f"library{index}" for index in range(1, COMPONENTS))]
        entries = [
            {"purl": f"pkg:conda/{name}@3.0.{number % 10}?build=h1", "description": "x" * 300}
            for name in names
        ]
        subject = Subject(name="app", digests={BLAKE2B: f"{number:064x}"})
        data = sign(Kind.SBOM, (subject,), {"components": entries}, KEY)
        AttestationFiles(depot.store.blobs).add([f"{number:064x}"], data, thing="the SBOM")


def build_report(count: int) -> dict[str, object]:
    releases: dict[str, dict[str, int]] = {}
    hosts = {}
    for host in range(count):
        numbers = ((host + offset) % SERVICES for offset in range(SERVICES_PER_HOST))
        services = {f"app{number}.default": get_ident(number) for number in numbers}
        hosts[f"{host:032x}"] = {"name": f"host{host}", "services": services}
        for ident in services.values():
            releases.setdefault(ident, {})[f"host{host}"] = 0
    return {"releases": releases, "hosts": hosts}


async def measure(directory: Path, hosts: int) -> None:
    async with running_depot(directory) as depot:
        token = await depot.create_acme_origin()
        await publish(depot, hosts * 10)
        await depot.request(
            routes.RUNNING_REPORT, token=token, json=build_report(hosts), member="a" * 32
        )
        times, ratios = [], []
        for _ in range(5):
            started = time.monotonic()
            result = await depot.request(
                routes.INVENTORY, token=token, query={"component": "openssl<3.5.1"}
            )
            times.append(time.monotonic() - started)
            await depot.request(routes.RUNNING, token=token, query={"ident": "acme/app1"})
            ratios.append(times[-1] / (time.monotonic() - started - times[-1]))
            assert len(result.json["services"]) == hosts * SERVICES_PER_HOST
            assert all(result.json["components"].values())
    record("Search time", times, "s", at_most=1)
    record("Search time relative to a search for a package", ratios, "")
    print(f"search time: {min(times):.2f} to {max(times):.2f} s")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--hosts", type=int, default=1000)
    hosts = parse_arguments(parser, hosts=10).hosts
    with TemporaryDirectory() as directory:
        asyncio.run(measure(Path(directory) / "depot", hosts))


if __name__ == "__main__":
    main()
