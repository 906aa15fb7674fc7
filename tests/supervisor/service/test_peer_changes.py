"""Tests that a service reacts to a peer's change only as far as its templates require.

The simulated host has two peers. A fact is the record in which a peer publishes its state.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from hart.root import Root
from supervisor.features.doctor.package_checks import build_check_context
from supervisor.gossip.record_types import fact_prefix
from supervisor.model.groups import facts
from supervisor.model.groups.census import UpdateOutcome
from tests.support.ring.large_ring import add_fake_members
from tests.support.rollouts.large_group import key_of, publish_peer_facts, without_gossip
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_programs import Program
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor

NAME, FACT = "app-0", f"{facts.SERVICE_FACT_PREFIX}app-0.default"
COUNTS_PEERS = {"config/peers": "{{len svc.members}}", "hooks/reconfigure": "#!/bin/sh\n"}


@pytest.fixture
def host(tmp_path: Path) -> Iterator[SimulatedSupervisor]:
    with without_gossip(Root(tmp_path)) as simulated_host:
        add_fake_members(simulated_host.internals, count=2, services=1)
        yield simulated_host


def load(host: SimulatedSupervisor, files: dict[str, str]) -> None:
    install_package(host.root, f"t/{NAME}/1.0/20260101000000", files=files)
    host.load(f"t/{NAME}")
    # Publish nothing, but let the supervisor process the existing peers.
    publish_peer_facts(host, "", [])


def set_peers_serving(host: SimulatedSupervisor, *serving: bool) -> None:
    """Publish whether each peer serves, with one flag per peer. Omitted peers are unchanged."""
    peers = [
        facts.parse_service_fact(
            host.internals.records.get(f"{fact_prefix(key_of(number).id)}{FACT}")
        )
        for number in range(len(serving))
    ]
    publish_peer_facts(
        host,
        FACT,
        [
            facts.encode_service_fact(replace(peer, serving=serves))
            for peer, serves in zip(peers, serving, strict=True)
        ],
    )


def test_peer_change_skips_unaffected_templates_but_is_visible_to_health_checks(
    host: SimulatedSupervisor,
) -> None:
    load(host, {})
    service = host.internals.services[NAME]
    before = service.run.rendering
    assert len(build_check_context(service)["svc"]["members"]) == 3
    set_peers_serving(host, False)
    assert service.run.rendering is before
    assert len(build_check_context(service)["svc"]["members"]) == 2


def test_reconfigure_caused_by_peer_publishes_nothing(host: SimulatedSupervisor) -> None:
    """Otherwise one change in a group of 1,000 would cause 2,000 more for every host to read."""
    load(host, COUNTS_PEERS)
    host.stub_hook(NAME, "reconfigure", Program(after_s=5))
    before = host.member(NAME)
    set_peers_serving(host, False)
    assert host.internals.services[NAME].reconfiguration.is_hook_running
    host.wait(10)
    assert host.member(NAME) is before


def test_reconfigure_caused_by_new_settings_is_published_as_pending(
    host: SimulatedSupervisor,
) -> None:
    load(host, COUNTS_PEERS)
    host.stub_hook(NAME, "reconfigure", Program(after_s=5))
    host.root.user_config(NAME).parent.mkdir(parents=True)
    host.root.user_config(NAME).write_text('word = "second"')
    host.until("the hook runs", lambda: host.start_times(NAME, "reconfigure"))
    assert host.member(NAME).config_report.outcome is UpdateOutcome.PENDING


def test_a_change_during_the_reconfigure_hook_is_rendered_after_it(
    host: SimulatedSupervisor,
) -> None:
    load(host, COUNTS_PEERS)
    host.stub_hook(NAME, "reconfigure", Program(after_s=5))
    set_peers_serving(host, False)
    set_peers_serving(host, False, False)
    host.wait(20)
    # Both peers have stopped serving, so this host is the only member.
    assert (host.root.service(NAME) / "config" / "peers").read_text() == "1"
    assert len(host.start_times(NAME, "reconfigure")) == 2
