"""Faults that the soak test must find. Each one replaces a piece of Stead's code on the hosts."""

import os
import stat
from collections.abc import Callable
from dataclasses import dataclass

from tests.support.soak import steps
from tests.support.soak.commits import Defect
from tests.support.soak.rules import Rule


@dataclass(frozen=True)
class PlantedFault:
    """An edit of a module, the step that exposes it, and the rule that it then violates."""

    module: str
    old: str
    new: str
    step: Callable
    rule: Rule


def commit_unready_api(system, random):
    steps.commit_bad(system, random, Defect.NOT_READY)


def partition_leader(system, random):
    steps.partition(system, random, system.find_leader())


FAULTS = {
    "probe-accepts-errors": PlantedFault(
        "supervisor/model/lifecycle/probes.py",
        'Check.OK if status.startswith(b"2") else Check.CRITICAL',
        "Check.OK",
        commit_unready_api,
        Rule.NO_FALSE_SUCCESS,
    ),
    "failed-renewal-counts": PlantedFault(
        "supervisor/cluster/lease/core/lease.py",
        "is_held = self.held_until > now",
        "is_held = self.held_until > now; self.held_until += 5 * is_held",
        partition_leader,
        Rule.ONE_LEADER,
    ),
    "restore-stops-early": PlantedFault(
        "supervisor/backups/worker/restoring.py",
        "        at=task.at,\n",
        "        at=task.at and task.at - 3,\n",
        steps.restore,
        Rule.NO_LOST_WRITE,
    ),
}


def create_layer(fault, bundle_layer, layer):
    """Fill a file system layer that hides the module of the bundle, and its bytecode."""
    (original,) = bundle_layer.glob(f"**/{fault.module}")
    source = original.read_text()
    assert source.count(fault.old) == 1
    module = layer / original.relative_to(bundle_layer)
    (module.parent / "__pycache__").mkdir(parents=True)
    module.write_text(source.replace(fault.old, fault.new))
    for bytecode in original.parent.glob(f"__pycache__/{original.stem}.*"):
        os.mknod(layer / bytecode.relative_to(bundle_layer), stat.S_IFCHR, os.makedev(0, 0))
    return layer
