"""Measure the CPU time that a supervisor in a large ring spends on one changed fact of a peer.

    python benchmarks/census.py [--hosts N …]

A real supervisor with five services runs in virtual time. Its tables hold the signed facts of the
other hosts, which also have five services each. Its service groups have up to 1,000 members.

The time includes verifying the signature, updating the census, rendering templates and evaluating
the rollout. The reverse proxy is a stub package that writes the routes to a file, as the real one
does. Reloading the proxy is not measured.
"""

from __future__ import annotations

import argparse
import cProfile
import dataclasses
import gc
import io
import pstats
import statistics
import sys
import tempfile
import time
from collections.abc import Iterator, Sequence
from contextlib import redirect_stderr
from pathlib import Path

from msgspec.structs import replace

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.fleet_pages import resident_mib
from benchmarks.quick import parse_arguments
from benchmarks.report.figure import record
from hart.root import Root
from supervisor.cluster.rollout.core.steps import MemberReport, RolloutStep, RunningState
from supervisor.cluster.rollout.observed import REPORT_FACT_PREFIX
from supervisor.gossip.record_types import fact_prefix
from supervisor.model.groups import facts
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.web_table import WebTable
from supervisor.model.spec.spec import ServiceGroup
from tests.support.ring.large_ring import add_fake_members
from tests.support.rollouts.large_group import (
    key_of,
    publish_peer_facts,
    sign_next_fact,
    without_gossip,
)
from tests.support.supervisor.real_supervisor import SERVICE_TOML, install_package
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor

GOALS_MS = {1024: 2.0, 5000: 5.0}  # Keyed by the number of hosts.
SERVICES, MAX_GROUP_SIZE, ROUNDS = 5, 1000, 60
GROUP = ServiceGroup("app-0", "default")
SHOP_WEB_SETTINGS = WebTable(("shop.example.org",), port=8080)
PEER_LIST_FILES = {
    "config/peers": "{{#each svc.members}}{{sys.ip}}\n{{/each}}",
    "hooks/reconfigure": "#!/bin/sh\n",
}
MEMORY_ROW = "memory used by the ring's tables"


def measure_fact_update_ms(host: SimulatedSupervisor, fact: str, bodies: Sequence[bytes]) -> float:
    """Return the median CPU time of an update to a peer's fact, cycling through `bodies`."""
    cpu_times_s = []
    for round_number in range(ROUNDS):
        record = sign_next_fact(host, 0, fact, bodies[round_number % len(bodies)])
        cpu_before_s = time.process_time()
        assert host.internals.records.merge(record)
        host.soon(host.internals.sync.notify_services_soon)
        host.wait(0.05)
        cpu_times_s.append(time.process_time() - cpu_before_s)
    return statistics.median(cpu_times_s) * 1000


def measure_service_update_ms(
    host: SimulatedSupervisor, field: str, values: Sequence[object]
) -> float:
    """Return the median CPU time of an update to one field of a peer's service fact."""
    member = get_member(host, 0)
    return measure_fact_update_ms(
        host,
        f"{facts.SERVICE_FACT_PREFIX}{GROUP}",
        [
            facts.encode_service_fact(dataclasses.replace(member, **{field: value}))
            for value in values
        ],
    )


def get_member(host: SimulatedSupervisor, number: int) -> GroupMember:
    return facts.parse_service_fact(
        host.internals.records.get(
            f"{fact_prefix(key_of(number).id)}{facts.SERVICE_FACT_PREFIX}{GROUP}"
        )
    )


def measure_rollout_cases(
    host: SimulatedSupervisor, peer_count: int
) -> Iterator[tuple[str, float]]:
    """Yield the name and CPU time in milliseconds of each update in a rollout and its rollback.

    All members are prepared, and the measured host is waiting for its batch.
    """
    install_package(host.root, "t/app-0/2.0/20260101000000")
    host.send_command(
        "deploy start",
        group=str(GROUP),
        release="t/app-0/2.0/20260101000000",
        by="benchmark",
        wait_s=0,
    )
    rollout, fact = host.internals.rollouts.get_rollout(GROUP), f"{REPORT_FACT_PREFIX}{GROUP}"
    prepared = MemberReport(
        revision_id=rollout.revision_id,
        rollout_id=rollout.id,
        attempt=1,
        step=RolloutStep.PREPARED,
        running_state=RunningState.BASE,
        serving=True,
    )
    publish_peer_facts(host, fact, [prepared.body()] * peer_count)
    assert (
        host.internals.rollout_driver.local_members[GROUP].local_state.report.step
        is RolloutStep.PREPARED
    )
    steps = [
        replace(prepared, step=step, running_state=RunningState.TARGET).body()
        for step in (RolloutStep.SWITCHING, RolloutStep.DONE)
    ]
    yield "time to process a member's rollout step", measure_fact_update_ms(host, fact, steps)
    yield (
        "time to process a peer's readiness change during a rollout",
        measure_service_update_ms(host, "serving", (False, True)),
    )
    # Abort the rollout after half of the peers have been updated.
    host.send_command("deploy abort", group=str(GROUP), by="benchmark", wait_s=0)
    rollback_report = replace(
        prepared,
        revision_id=host.internals.rollouts.get_rollout(GROUP).revision_id,
        step=RolloutStep.NOT_STARTED,
    )
    publish_peer_facts(
        host,
        fact,
        [
            replace(
                rollback_report, step=RolloutStep.DONE, running_state=RunningState.TARGET
            ).body()
            if number < peer_count // 2
            else rollback_report.body()
            for number in range(peer_count)
        ],
    )
    steps = [
        replace(rollback_report, step=step).body()
        for step in (RolloutStep.REVERTING, RolloutStep.REVERTED)
    ]
    yield "time to process a member's rollback step", measure_fact_update_ms(host, fact, steps)


def measure_proxy_cases(host: SimulatedSupervisor, peer_count: int) -> Iterator[tuple[str, float]]:
    """Yield the name and CPU time in milliseconds of each update with a reverse proxy loaded."""
    publish_peer_facts(
        host,
        f"{facts.SERVICE_FACT_PREFIX}{GROUP}",
        [
            facts.encode_service_fact(
                dataclasses.replace(get_member(host, number), web=SHOP_WEB_SETTINGS)
            )
            for number in range(peer_count)
        ],
    )
    files = {"config/routes.json": "{{toJson routes}}", "hooks/reconfigure": "#!/bin/sh\n"}
    install_package(
        host.root,
        "t/front/1.0/20260101000000",
        files=files,
        metafiles={"service.toml": f"routes = true\n{SERVICE_TOML}"},
    )
    host.load("t/front")
    yield (
        "time to process a fact that no template uses, with a reverse proxy",
        measure_service_update_ms(host, "state", ("starting", "ready")),
    )
    yield (
        "time to add or remove a backend address of the reverse proxy",
        measure_service_update_ms(host, "serving", (False, True)),
    )
    host.send_command("unload", name="front")


def measure_all_cases(host: SimulatedSupervisor, peer_count: int) -> Iterator[tuple[str, float]]:
    yield (
        "time to process a fact that no template uses",
        measure_service_update_ms(host, "state", ("starting", "ready")),
    )
    yield (
        "time to process a readiness change of a local service's peer",
        measure_service_update_ms(host, "serving", (False, True)),
    )
    yield from measure_proxy_cases(host, peer_count)
    yield from measure_rollout_cases(host, peer_count)


def measure(
    host_count: int, *, profile: bool = False, list_peers: bool = False
) -> dict[str, float]:
    """Return the milliseconds for each case, plus the tables' size in MiB under `MEMORY_ROW`.

    With `list_peers`, each service renders a file that lists the addresses of its peers.
    """
    with (
        tempfile.TemporaryDirectory() as directory,
        redirect_stderr(io.StringIO()),
        without_gossip(Root(Path(directory))) as host,
    ):
        for number in range(SERVICES):
            install_package(
                host.root,
                f"t/app-{number}/1.0/20260101000000",
                files=PEER_LIST_FILES if list_peers else {},
            )
            host.load(f"t/app-{number}", strategy="rolling")
        memory_before_mib = resident_mib()
        add_fake_members(host.internals, host_count, SERVICES, MAX_GROUP_SIZE)
        publish_peer_facts(host, "", [])
        memory, profiler = resident_mib() - memory_before_mib, cProfile.Profile()
        gc.freeze()
        if profile:
            profiler.enable()
        times_ms = dict(measure_all_cases(host, min(host_count, MAX_GROUP_SIZE)))
        profiler.disable()
    if profile:
        pstats.Stats(profiler).sort_stats("cumulative").print_stats(45)
    return times_ms | {MEMORY_ROW: memory}


if __name__ == "__main__":
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--hosts", type=int, nargs="+", default=[10, 1024, 5000])
    parser.add_argument("--profile", action="store_true")
    parser.add_argument(
        "--list-peers",
        action="store_true",
        help="give each service a template that lists the addresses of all its peers",
    )
    args = parse_arguments(parser, hosts=[10])
    columns = [
        measure(host_count, profile=args.profile, list_peers=args.list_peers)
        for host_count in args.hosts
    ]
    for hosts, column in zip(args.hosts, columns, strict=True):
        for case, value in column.items() if hosts in GOALS_MS else ():
            record(
                f"{hosts:,} hosts: {case}",
                [value],
                "MiB" if case == MEMORY_ROW else "ms",
                at_most=None if case == MEMORY_ROW else GOALS_MS[hosts],
            )
    print(
        "| Measurement |",
        *(f"{host_count:,} hosts |" for host_count in args.hosts),
        "\n|---|" + "---|" * len(columns),
    )
    for case in columns[0]:
        print(
            f"| {case} |",
            *(
                f"{column[case]:.0f} MiB |" if case == MEMORY_ROW else f"{column[case]:.1f} ms |"
                for column in columns
            ),
        )
