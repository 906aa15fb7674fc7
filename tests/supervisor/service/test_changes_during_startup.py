"""Tests for configuration, peer and file changes that arrive while a service is starting.

The reconfigure and file-updated hooks usually signal the process. They must wait until it is ready,
because it may not have installed its signal handlers yet. A fact is the replicated record in which
a peer publishes its state.
"""

from dataclasses import replace

import pytest

from hart.root import Root
from supervisor.gossip.record_types import fact_prefix
from supervisor.model.groups import facts
from tests.support.ring.large_ring import add_fake_members
from tests.support.rollouts.large_group import key_of, publish_peer_facts, without_gossip
from tests.support.supervisor.real_supervisor import install_package

NAME, GROUP = "app-0", "app-0.default"
FACT = f"{facts.SERVICE_FACT_PREFIX}{GROUP}"
FILES = {
    "service.toml": "[ready]\nexec = 'test -e {{pkg.svc_data_path}}/go'\ninterval_s = 0.5\n",
    "config/peers": "{{len svc.members}}",
    "hooks/reconfigure": "#!/bin/sh\n",
    "hooks/file-updated": "#!/bin/sh\n",
}


@pytest.fixture
def host(tmp_path):
    """Yield a simulated host with two peers, whose service is starting until `become_ready`."""
    with without_gossip(Root(tmp_path)) as host:
        add_fake_members(host.internals, count=2, services=1)
        install_package(host.root, f"t/{NAME}/1.0/20260101000000", files=FILES)
        host.load(f"t/{NAME}", wait_s=0)
        host.until_state(NAME, "starting")
        yield host


def become_ready(host):
    (host.root.service(NAME) / "data" / "go").touch()
    host.until_state(NAME, "ready")
    host.wait(1)


def test_a_new_configuration_restarts_a_starting_process(host):
    host.root.user_config(NAME).parent.mkdir(parents=True)
    host.root.user_config(NAME).write_text('word = "second"')
    host.until("the service restarts", lambda: host.recorded_events(NAME)[-1] == "start second")
    become_ready(host)
    assert not host.start_times(NAME, "reconfigure")


def test_a_changed_member_is_applied_once_the_process_is_ready(host):
    peer = facts.parse_service_fact(
        host.internals.records.get(f"{fact_prefix(key_of(0).id)}{FACT}")
    )
    publish_peer_facts(host, FACT, [facts.encode_service_fact(replace(peer, serving=False))])
    host.wait(1)
    assert not host.start_times(NAME, "reconfigure")
    become_ready(host)
    assert len(host.start_times(NAME)) == 1, "the process must not restart"
    assert len(host.start_times(NAME, "reconfigure")) == 1


def test_a_change_that_is_undone_during_startup_leaves_the_original_files(host):
    peer = facts.parse_service_fact(
        host.internals.records.get(f"{fact_prefix(key_of(0).id)}{FACT}")
    )
    rendered = host.root.service(NAME) / "config" / "peers"
    original = rendered.read_text()
    for serving in (False, True):
        publish_peer_facts(host, FACT, [facts.encode_service_fact(replace(peer, serving=serving))])
        host.wait(1)
    assert rendered.read_text() == original


def test_a_changed_file_is_announced_once_the_process_is_ready(host):
    host.send_command("file upload", group=GROUP, name="site.pem", data=b"1", wait_s=0)
    host.wait(1)
    assert not host.start_times(NAME, "file-updated")
    become_ready(host)
    assert len(host.start_times(NAME, "file-updated")) == 1
