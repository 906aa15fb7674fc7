"""Tests that two configurations with the same version number are never confused.

During a network partition, each side of a simulated cluster can create its own version 2. When the
partition heals, the content hash selects the current version and the other one is displaced. A
snapshot is a copy of the cluster's state in shared storage. In a locked ring, changes must be
signed by an operator.
"""

import dataclasses
import sys

import pytest
from msgspec.structs import replace

from steadlib.limits import RING_CONFIG_KEPT
from supervisor.cluster.rollout.core.document import key_of
from supervisor.gossip.records.records import content_hash
from supervisor.model.groups.config import ConfigDocument, make_config_key, parse_record
from supervisor.model.spec.spec import ServiceGroup
from tests.support.sim.fleet.commands import GROUP, configure, list_conflicts, run, start_web
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.locked_ring import lock, people
from tests.support.sim.fleet.operator import format_now

__all__ = ["people"]
pytestmark = pytest.mark.simulation
WEB = ServiceGroup.parse(GROUP)
KEY = make_config_key(WEB)


def start_partitioned(fleet, strategy, people=None):
    """Return two members on version 1, and a host without services that is partitioned from
    them.
    """
    a, b = start_web(fleet, strategy)
    # Snapshots would carry changes across the partition.
    admin = fleet.add_host(load=False, ring_snapshot="")
    fleet.wait(15)
    if people:
        lock(a, people)
    run(a, "config", "apply", GROUP, "word=base")
    fleet.wait(15)
    fleet.isolate(admin)
    return a, b, admin


@pytest.fixture
def fleet(tmp_path, monkeypatch):
    """Yield a cluster in which a configuration that contains `crash` wins a version tie."""

    def rank(record):
        is_bad = record.key == KEY and "crash" in parse_record(record).text
        digest = content_hash(record)
        return bytes([is_bad]) + digest[1:] if record.key == KEY else digest

    for name, module in list(sys.modules.items()):
        if name.startswith("supervisor.") and vars(module).get("content_hash") is content_hash:
            monkeypatch.setattr(module, "content_hash", rank)
    with simulated_fleet(tmp_path, snapshot=True) as fleet:
        yield fleet


def apply_conflicting_versions(fleet, member, admin):
    """Apply a crashing version 2 on `admin` and a healthy version 2 on `member`."""
    run(admin, "config", "apply", GROUP, "crash=true", "--no-wait")
    run(member, "config", "apply", GROUP, "word=good")
    fleet.wait(15)


def heal_partition(fleet, admin):
    """Heal the partition, let the hosts synchronize, and remove `admin`."""
    fleet.heal()
    fleet.wait(120)
    fleet.lose_host(admin)


def reboot_alone(fleet, host):
    """Reboot a host without network access, and wait until it serves the healthy configuration."""
    fleet.isolate(host)
    host.power_off()
    host.power_on()
    fleet.until_serving(word="good")
    fleet.heal()


def put_record(host, key, body):
    host._run(host.internals.ring.put(key, body, expect=None))


def list_versions(host):
    return [row["version"] for row in host.send_command("config history", group=GROUP)["rows"]]


@pytest.mark.parametrize("strategy", ["rolling", "none"])
@pytest.mark.parametrize("is_locked", [False, True])
def test_members_return_to_the_content_that_was_healthy(fleet, people, strategy, is_locked):
    a, b, admin = start_partitioned(fleet, strategy, people if is_locked else None)
    apply_conflicting_versions(fleet, a, admin)
    heal_partition(fleet, admin)
    assert a.serves(word="good")
    assert b.serves(word="good")
    # The history keeps both versions that have the number 2.
    assert list_versions(a).count(2) == 2
    reboot_alone(fleet, a)


def test_a_rollback_and_a_snapshot_use_the_healthy_content(fleet):
    a, b, admin = start_partitioned(fleet, "rolling")
    apply_conflicting_versions(fleet, a, admin)
    heal_partition(fleet, admin)
    process_count = len(fleet.processes)
    run(a, "config", "apply", GROUP, "word=later")
    run(a, "rollout", "rollback", GROUP, "--wait", "300")
    fleet.wait(30)
    fleet.lose_host(a)
    fleet.lose_host(b)
    fleet.add_host()
    fleet.until_serving(word="good")
    assert not any(process.config["crash"] for process in fleet.processes[process_count:])


def test_snapshot_supplies_healthy_content_to_host_that_has_only_broken_version(fleet):
    a, b, admin = start_partitioned(fleet, "rolling")
    apply_conflicting_versions(fleet, a, admin)
    fleet.lose_host(a)
    fleet.lose_host(b)
    admin.settings = replace(admin.settings, ring_snapshot=a.settings.ring_snapshot)
    admin.restart()
    fleet.wait(30)
    admin.load("t/web", strategy="rolling", wait_s=0)
    fleet.wait(120)
    assert admin.serves(word="good")


def test_an_aborted_version_never_starts_and_the_good_one_can_be_restored(fleet):
    a, _, admin = start_partitioned(fleet, "rolling")
    apply_conflicting_versions(fleet, a, admin)
    for command in ("pause", "abort"):  # This side's rollout gets the higher revision.
        run(admin, "rollout", command, GROUP)
    heal_partition(fleet, admin)
    assert list_conflicts(a)
    run(a, "config", "revert", GROUP, "2")
    fleet.until_serving(word="good")
    assert not any(process.config["crash"] for process in fleet.processes)


@pytest.mark.parametrize("strategy", ["rolling", "none"])
def test_healthy_content_survives_history_pruning(fleet, strategy):
    a, _, admin = start_partitioned(fleet, strategy)
    apply_conflicting_versions(fleet, a, admin)
    for number in range(RING_CONFIG_KEPT):
        bad = ConfigDocument(0, f"crash = true # {number}", uses_rollout=strategy == "rolling")
        put_record(admin, KEY, bad.encode_body())
    a.restart()
    heal_partition(fleet, admin)
    reboot_alone(fleet, a)
    fleet.add_host()
    fleet.until_serving(word="good")


@pytest.mark.parametrize(("keep", "word"), [("current", "no crash"), ("displaced", "good")])
def test_conflict_can_be_resolved_either_way_while_displaced_version_runs(fleet, keep, word):
    a, _, admin = start_partitioned(fleet, "rolling")
    # This healthy text contains "crash", so it wins the tie (see `fleet`).
    configure(admin, 'word = "no crash"')
    run(a, "config", "apply", GROUP, "word=good")
    heal_partition(fleet, admin)
    assert a.serves(word="good")
    (conflict,) = [row for row in list_conflicts(a) if row["document"] == KEY]
    run(a, "ring", "resolve", conflict["id"], "--keep", keep)
    fleet.wait(60)
    assert a.serves(word=word)


def test_members_that_rolled_out_different_content_converge(fleet):
    start_web(fleet, "rolling", count=0)
    a, b = fleet.add_hosts(2, ring_snapshot="")
    fleet.wait(15)
    fleet.partition([a], [b])
    fleet.wait(60)
    for host, other in ((a, b), (b, a)):
        configure(host, f'word = "{host.name}"')
        # Each side finishes its rollout without the unreachable host.
        run(host, "rollout", "skip", GROUP, other.name)
    fleet.wait(30)
    assert all(host.serves(word=host.name) for host in (a, b))
    fleet.heal()
    fleet.wait(120)
    assert b.serves(word=a.process().config["word"])
    assert list_conflicts(a)


def test_a_version_that_bypassed_the_rollouts_is_rolled_back_too(fleet):
    """A host that knows no member of the group applies its change to all members at once."""
    _, _, admin = start_partitioned(fleet, "rolling")
    put_record(admin, KEY, ConfigDocument(0, "crash = true").encode_body())
    heal_partition(fleet, admin)
    assert all(host.serves(word="base") for host in fleet.hosts)


def test_config_hashes_survive_rewrite_by_older_stead_version(fleet):
    a, _, admin = start_partitioned(fleet, "rolling")
    apply_conflicting_versions(fleet, a, admin)
    rollout = a.internals.rollouts.get_rollout(WEB)
    # An older Stead version drops the hashes when it rewrites the rollout's record.
    target, base = (
        dataclasses.replace(state, config_hash="") for state in (rollout.target, rollout.base)
    )
    put_record(a, key_of(WEB), dataclasses.replace(rollout, target=target, base=base).body())
    rewritten = a.internals.rollouts.get_rollout(WEB)
    assert rewritten.revision_id > rollout.revision_id
    assert rewritten.body() == rollout.body()


def test_a_restore_returns_to_the_content_that_ran(fleet):
    a, _, admin = start_partitioned(fleet, "rolling")
    apply_conflicting_versions(fleet, a, admin)
    restore_point = format_now()
    fleet.wait(15)
    heal_partition(fleet, admin)
    run(a, "config", "apply", GROUP, "word=later")
    run(a, "rollout", "restore", "--at", restore_point, "--yes", "--wait", "300")
    fleet.until_serving(word="good")


def test_a_revert_stores_the_active_version_again_before_it_is_pruned(fleet):
    a, _, _ = start_partitioned(fleet, "rolling")
    for _ in range(RING_CONFIG_KEPT - 2):
        put_record(a, KEY, ConfigDocument(0, "crash = true", uses_rollout=True).encode_body())
    # The history is full, so this change is refused: it would prune the active version 1.
    assert a.stead("config", "apply", GROUP, "word=next").returncode
    run(a, "config", "revert", GROUP, "1")
    run(a, "config", "apply", GROUP, "word=next")
