"""What one changed fact of another host costs each supervisor of a large ring: `benchmarks/census.py [--hosts N …]`.

A real supervisor in virtual time, with five services. Its tables have the signed facts of other hosts with five services each; the
groups of its own services have up to 1,000 members. The time includes the signature, the census, and rendering the files again.
"""

from __future__ import annotations

import argparse
import cProfile
import gc
import io
import pstats
import statistics
import sys
import tempfile
import time
from contextlib import redirect_stderr
from dataclasses import replace
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from benchmarks.fleet_pages import resident_mib
from benchmarks.quick import arguments
from hart.root import Root
from supervisor.gossip.keys.identity import MemberKey, sign_record
from supervisor.gossip.messages import RecordVersion
from supervisor.gossip.record_types import fact_prefix
from supervisor.groups import facts
from tests.supervisor.fleet.many import many_members
from tests.supervisor.real_supervisor import lay_package
from tests.supervisor.simulated_supervisor import Simulated, simulated

SERVICES, GROUP_MAX, ROUNDS = 5, 1000, 40


def cost_ms(host: Simulated, number: int, field: str, values: tuple[object, object]) -> float:
    """The median, when this value of the first service of a host changes."""
    inside, key, used = host.inside, MemberKey(number.to_bytes(32, "big")), []
    name = inside.records.keys(f"{fact_prefix(key.id)}{facts.SERVICE}")[0]
    for turn in range(ROUNDS):
        before = inside.records.get(name)
        body, version = facts.write(replace(facts.read(before), **{field: values[turn % 2]})), RecordVersion(1, before.version.minor + 1)
        record = sign_record(key, ring=inside.records.ring, record_key=name, version=version, body=body)
        began = time.process_time()
        assert inside.records.merge(record)
        host.soon(inside.sync.notify_services_soon)
        host.wait(0.05)
        used.append(time.process_time() - began)
    return statistics.median(used) * 1000


def measure(count: int, *, profile: bool) -> str:
    with tempfile.TemporaryDirectory() as folder, redirect_stderr(io.StringIO()), simulated(Root(Path(folder))) as host:
        for number in range(SERVICES):
            lay_package(host.root, f"t/app-{number}/1.0/20260101000000")
            host.load(f"t/app-{number}")
        before = resident_mib()
        many_members(host.inside, count, SERVICES, GROUP_MAX)
        host.soon(host.inside.sync.notify_services_soon)
        host.wait(5)
        memory, profiler = resident_mib() - before, cProfile.Profile()
        gc.freeze()
        if profile:
            profiler.enable()
        state, serving = cost_ms(host, 0, "state", ("starting", "ready")), cost_ms(host, 0, "serving", (False, True))
        profiler.disable()
    if profile:
        pstats.Stats(profiler).sort_stats("cumulative").print_stats(45)
    return f"| {count:,} | {state:.1f} ms | {serving:.1f} ms | {memory:.0f} MiB |"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--hosts", type=int, nargs="+", default=[1024, 5000])
    parser.add_argument("--profile", action="store_true")
    given = arguments(parser, hosts=[10])
    print("| Hosts | A fact that no template sees | A peer of a service here stops or starts serving | Memory |\n|---|---|---|---|")
    for each in given.hosts:
        print(measure(each, profile=given.profile), flush=True)
