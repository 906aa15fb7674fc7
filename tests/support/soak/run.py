"""Operate examples/three-tier on test hosts under load, with a seeded sequence of steps.

The commands and their output go to standard output, and one line for each step to standard error.
The seed determines the steps and their choices, but not the timing of the real processes.
"""

import argparse
import sys
import tempfile
from contextlib import contextmanager
from pathlib import Path
from random import Random

from hart.root import Root
from supervisor.base import clock
from tests.support import debian, release_builds
from tests.support.lab.lab import PACKAGES, create_lab, find_skip_reason
from tests.support.lab.laptop import Laptop
from tests.support.lab.unpacked_bundle import unpack_bundle
from tests.support.plans.packages import share_downloads
from tests.support.plans.three_tier import summarize
from tests.support.soak.planted_faults import FAULTS, create_layer
from tests.support.soak.rules import ViolationError
from tests.support.soak.steps import draw_steps
from tests.support.soak.system import System

EVIDENCE_SCRIPT = "journalctl --unit=stead --lines=400; tail -n 100 /hab/svc/*/logs/*.log"


def report(line):
    print(line, file=sys.stderr, flush=True)


@contextmanager
def start_system(fault=None):
    """Yield the deployed system. After a violation, print the logs of its hosts."""
    bundle = unpack_bundle(release_builds.build_current())
    with tempfile.TemporaryDirectory(prefix="stead-soak-") as name:
        directory = Path(name)
        (directory / "lab").mkdir()
        with create_lab(directory / "lab", debian.minimal_system(*PACKAGES)) as lab:
            lab.layers.insert(0, bundle.layer)
            if fault is not None:
                lab.layers.insert(0, create_layer(fault, bundle.layer, directory / "fault"))
            share_downloads(Root(directory / "laptop/data/stead/root"))
            system = System(Laptop(lab, bundle.release, directory / "laptop"))
            try:
                system.commit_hosts()
                system.apply()
                with system.observers.running():
                    yield system
            except ViolationError:
                system.run("status")
                for host in filter(lab.is_running, system.hosts):
                    print(f"--- {host}\n{lab.run(host, EVIDENCE_SCRIPT).stdout}")
                raise


def run_step(system, step, random):
    began_at = clock.wall()
    print(f"--- {step.__name__} at {clock.format_timestamp(began_at)}", flush=True)
    try:
        step(system, random)
        system.check_leaders()
        system.settle()
    finally:
        system.check_leaders()  # Two leaders would be the cause of any other violation.
    system.check_writes()
    writes = sorted(system.observers.writes, key=lambda write: write.ended_at)
    outcome = summarize(writes, began_at, stored=())
    duration_s = clock.wall() - began_at
    report(
        f"{step.__name__:12} {duration_s:4.0f} s {outcome.sent:5} writes {outcome.failed:4} failed"
    )


def soak(seed, minutes):
    random = Random(seed)
    with start_system() as system:
        deadline = clock.now() + minutes * 60
        for step in draw_steps(random):
            run_step(system, step, random)
            if clock.now() >= deadline:
                break
    report(f"seed {seed} has passed")


def is_fault_found(name, seed):
    fault = FAULTS[name]
    try:
        with start_system(fault) as system:
            run_step(system, fault.step, Random(seed))
    except ViolationError as violation:
        report(f"{name}: {violation}")
        return violation.rule is fault.rule
    report(f"{name}: was not found")
    return False


def main():
    parser = argparse.ArgumentParser(prog=f"python -m {__spec__.name}", description=__doc__)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--minutes", type=float, default=30, help="no step begins after this time")
    parser.add_argument(
        "--planted",
        nargs="*",
        choices=list(FAULTS),
        help="check instead that these planted faults are found, or all of them",
    )
    options = parser.parse_args()
    if reason := find_skip_reason():
        sys.exit(f"the soak test {reason}")
    if options.planted is None:
        soak(options.seed, options.minutes)
        return
    missed = [name for name in options.planted or FAULTS if not is_fault_found(name, options.seed)]
    if missed:
        sys.exit(f"not found: {', '.join(missed)}")


if __name__ == "__main__":
    main()
