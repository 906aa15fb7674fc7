"""Tests for what the solver needs in order to work with the public channel."""

import pytest

from builder.conda.core.environment import SUBDIRS
from builder.conda.lock import read_lock
from tests.support.builder.conda_mirror import NATIVE, render_plan
from tests.support.builder.conda_plans import pin_plan

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("name", ["repodata.json", "repodata_shards.msgpack.zst"])
def test_a_failed_index_request_is_repeated(mirror, workshop, name):
    mirror.failing_once.add(f"{NATIVE}/{name}")
    assert pin_plan(workshop, workshop.plan(render_plan(["conda:tool"]))).conda_lock
    assert mirror.requests.count(f"{NATIVE}/{name}") >= 2


def test_packages_are_chosen_for_the_oldest_cpu(mirror, workshop):
    mirror.add("level", "1", depends=["__archspec 1.* x86_64"], subdir="linux-64")
    mirror.add("level", "3", depends=["__archspec 1.* x86_64_v3"], subdir="linux-64")
    mirror.add("level", "1", depends=["__archspec 1.* aarch64"], subdir="linux-aarch64")
    pinned = pin_plan(workshop, workshop.plan(render_plan(["conda:level"])), targets=SUBDIRS)
    assert [entry.versions for entry in read_lock(pinned.conda_lock)] == [{"level": "1"}] * 2
