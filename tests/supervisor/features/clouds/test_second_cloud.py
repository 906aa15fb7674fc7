"""Tests that a new cloud provider needs only the interfaces in supervisor/model/cloud.py.

The `shelf` fixture registers a fake provider and returns the directory that holds its state.
"""

import asyncio
import json
import re
from types import SimpleNamespace

import pytest

from hart.config.secret_reference import reference_in
from hart.root import Root
from steadlib.errors import FormatError
from supervisor.cluster.rollout.alarm_reader import AlarmReader
from supervisor.cluster.rollout.core.alarms import AlarmState
from supervisor.features.target_watch.core.stale_targets import HostTargets
from supervisor.features.target_watch.stale_target_cleanup import StaleTargetCleaner
from supervisor.gossip.messages import MemberHealth
from supervisor.model.cloud import Clouds
from supervisor.model.secrets.sources import Sources
from supervisor.model.spec.load_balancer import LoadBalancer
from tests.support.ring.joining import (
    LOCAL,
    get_gossip_address,
    read_journal_text,
    running_member,
    stead,
)
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

ME, DEAD = bytes([1]) * 16, bytes([2]) * 16


def test_load_balancer_type_of_the_provider_is_parsed(shelf):
    assert (
        LoadBalancer.parse("shelf-balancer:web,port=80").drain_s == 5.0
    )  # The provider's default.
    with pytest.raises(FormatError, match="unknown key 'zone' for shelf-balancer"):
        LoadBalancer.parse("shelf-balancer:web,zone=a")
    with pytest.raises(FormatError) as caught:
        LoadBalancer.parse("shelf:web")
    assert caught.value.next.startswith(
        "use one of aws-target-group, aws-route53, aws-cloud-map, shelf-balancer; for example aws-"
    )


def test_targets_are_removed_only_after_their_instance_is_terminated(shelf):
    """A host that the ring cannot reach may still be serving requests."""
    targets = shelf / "balancers" / "web"
    targets.mkdir(parents=True)
    (shelf / "instances").mkdir()
    for target in ("one:80", "two:80"):
        (targets / target).write_text("healthy")
    # This host is instance "one", and the unreachable host is instance "two".
    dead_host_targets = HostTargets(
        instance="two", account="shelf", region="here", targets=(("shelf-balancer:web", "two:80"),)
    )
    record = SimpleNamespace(targets={"shelf-balancer:web,port=80": "one:80"})
    host = SimpleNamespace(
        clouds=Clouds({"SHELF": str(shelf)}),
        sys=SimpleNamespace(member_id=ME.hex()),
        services={"web": SimpleNamespace(records=SimpleNamespace(current=record))},
        ring=SimpleNamespace(
            members=[
                SimpleNamespace(id=ME, health=MemberHealth.ALIVE),
                SimpleNamespace(id=DEAD, health=MemberHealth.DEAD),
            ]
        ),
        records={f"member/{DEAD.hex()}/targets": SimpleNamespace(body=dead_host_targets.body())},
        journal=SimpleNamespace(write=lambda *_, **__: None),
    )
    cleaner = StaleTargetCleaner(host)
    host.records |= {
        f"member/{ME.hex()}/{name}": SimpleNamespace(body=body)
        for name, body in cleaner.facts().items()
    }
    for state, expected in (("running", {"one:80", "two:80"}), ("ended", {"one:80"})):
        (shelf / "instances" / "two").write_text(state)
        asyncio.run(cleaner.refresh())
        assert {file.name for file in targets.iterdir()} == expected


@pytest.mark.slow
def test_a_service_is_registered_when_it_is_ready_and_drained_before_it_stops(tmp_path, shelf):
    root, target = Root(tmp_path / "root"), shelf / "balancers" / "web" / "one:80"
    install_package(root, "t/web/1/20260101000000")
    with run_supervisor(root) as host:
        host.load("t/web", load_balancers=["shelf-balancer:web,port=80"])
        host.until(
            "the service is registered",
            lambda: (
                [row.get("ok") for row in host.service_status("web")["load_balancers"]] == [True]
            ),
        )
        assert target.exists()
        assert host.send_command("stop", name="web")["state"] == "down"
        assert not target.exists()


@pytest.mark.slow
def test_a_new_host_finds_a_member_and_gets_the_key_by_its_identity(tmp_path, shelf):
    rules = tmp_path / "rules.toml"
    rules.write_text('[[host]]\naccount = "123456789012"\nrole = "any"\n')
    with running_member(tmp_path / "first") as first:
        applied = stead(first, "ring", "join-rules", "apply", str(rules), "--json")
        fingerprint = json.loads(applied.stdout)["fingerprint"]
        (shelf / "members").write_text(get_gossip_address(first))
        options = (
            "--ring=prod",
            f"--ring-fingerprint={fingerprint}",
            "--join-with=shelf-id",
            "--join=shelf:members",
        )
        with run_supervisor(
            Root(tmp_path / "second"),
            "--listen-gossip=127.0.0.1:0",
            *LOCAL[1:],
            *options,
            env={"INSTANCE": "two"},
        ) as second:
            second.until(
                "the new host has joined the ring",
                lambda: second.send_command("ring status")["counts"]["alive"] == 2,
            )
        assert re.search(
            r"sent the ring key to \S+: host two of the shelf", read_journal_text(first)
        )


def test_a_secret_is_read(shelf):
    (shelf / "secrets").mkdir()
    (shelf / "secrets" / "db").write_text("Geheim1\n")
    reference = reference_in({"secret": "shelf-secret:db"})
    sources = Sources(clouds=Clouds({"SHELF": str(shelf)}), environ={}, read_ring_secret=str)
    assert asyncio.run(sources.read(reference.source, reference.name)) == "Geheim1"


def test_rollout_alarms_are_read_from_the_provider(shelf):
    (shelf / "alarms").mkdir()
    (shelf / "alarms" / "errors").write_text("ALARM")
    reader = AlarmReader(SimpleNamespace(clouds=Clouds({"SHELF": str(shelf)})), None)
    rollout = SimpleNamespace(
        id="1", policy=SimpleNamespace(alarms=("shelf-alarm:errors", "shelf-alarm:gone"))
    )
    reading = asyncio.run(reader._take_reading(rollout))
    assert [alarm.state for alarm in reading.alarms] == [AlarmState.ALARM, AlarmState.MISSING]


@pytest.mark.slow
def test_termination_notice_stops_all_services_and_logs_are_forwarded(tmp_path, shelf):
    root = Root(tmp_path / "root")
    install_package(root, "t/web/1/20260101000000")
    with run_supervisor(root, "--auto-scaling", "--cloudwatch=logs") as host:
        host.load("t/web")
        (shelf / "ends").mkdir()
        (shelf / "ends" / "one").write_text("the shelf is full")
        assert host.process.wait(60) == 0
    text = host.settings.journal.read_text()
    assert "stopping all services: the shelf is full" in text
    assert "all services are down" in text
    (log,) = (shelf / "logs").glob("*/web.default")
    assert "hello from first" in log.read_text()
