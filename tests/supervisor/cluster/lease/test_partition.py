"""Tests for leader failover after a network partition or a shutdown.

Three real supervisors run in separate network namespaces.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from hart.keys.cache import KeyCache
from hart.root import Root
from tests.support.fleet.namespaces import Network, find_namespace_obstacle, network
from tests.support.ring.real_ring import KEY, get_member_health
from tests.support.supervisor.real_supervisor import (
    RECONFIGURE,
    RUN,
    RealSupervisor,
    config_template,
    install_package,
    run_supervisor,
)

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(600),
    pytest.mark.skipif(bool(find_namespace_obstacle()), reason="needs network namespaces"),
]

LEADER_CONFIG = config_template(
    ', "term": {{svc.leader_term}}, "leads": {{toJson svc.me.leader}}, "leader": '
    '"{{svc.leader.sys.hostname}}"'
)
FAILING_HOOK = "#!/bin/sh\n{{#unless svc.leader}}exit 1{{/unless}}\n"
TERM_LOGGING_HOOK = RUN.replace(
    "exec", 'echo "term=$LEADER_TERM" >>{{sh pkg.svc_data_path}}/terms\nexec'
)
SERVICES = {  # Each service learns about leader changes in a different way.
    "reconfigures": {"config/service.json": LEADER_CONFIG, "hooks/reconfigure": RECONFIGURE},
    "fails-to": {"config/service.json": LEADER_CONFIG, "hooks/reconfigure": FAILING_HOOK},
    "restarts": {"config/service.json": LEADER_CONFIG},
    "environment": {"hooks/run": TERM_LOGGING_HOOK},
}


@pytest.fixture
def net() -> Iterator[Network]:
    with network(3) as namespaces:
        yield namespaces


def start_hosts(
    path: Path, net: Network, stack: ExitStack, services: Mapping[str, Mapping[str, str]]
) -> list[RealSupervisor]:
    """Start three hosts with these services, and make the first host the leader of all groups."""
    hosts = []
    for number in range(3):
        root = Root(path / f"h{number}")
        KeyCache(root.keys).store(KEY)
        for name, files in services.items():
            install_package(root, f"t/{name}/1/20260101000000", files=files)
        peer = f"--peer={net.address(0 if number else 1)}"
        options = (peer, "--no-mdns", "--http-disable", "--network=local")
        hosts.append(stack.enter_context(run_supervisor(root, *options, within=net.within(number))))
    hosts[0].until(
        "all hosts have joined the ring",
        lambda: all(list(get_member_health(host).values()).count("alive") == 3 for host in hosts),
    )
    ids = [host.send_command("sup status")["member_id"] for host in hosts]
    for name in services:
        hosts[0].send_command("lease electorate", group=f"{name}.default", hosts=ids)
        # only a host that runs the service can lead
        hosts[0].load(f"t/{name}", wait_s=0, topology="leader")
    hosts[0].until(
        "the first host leads all groups",
        lambda: all(
            ids[0][:8] in (get_lease_status(hosts[0], name)["leader"] or "") for name in services
        ),
    )
    for host in hosts[1:]:
        for name in services:
            host.load(f"t/{name}", wait_s=0, topology="leader")
    hosts[0].until(
        "all services are ready",
        lambda: all(
            host.service_status(name)["state"] == "ready" for host in hosts for name in services
        ),
    )
    return hosts


def get_lease_status(host: RealSupervisor, name: str) -> dict[str, Any]:
    response: dict[str, Any] = host.send_command("lease status", group=f"{name}.default")
    return response


def read_config(host: RealSupervisor, name: str) -> dict[str, Any]:
    return dict(json.loads((host.root.service(name) / "config" / "service.json").read_text()))


def read_terms(host: RealSupervisor) -> list[str]:
    return (host.root.service("environment") / "data/terms").read_text().split()


def test_partitioned_leader_steps_down_before_another_host_leads(
    tmp_path: Path, net: Network
) -> None:
    """The old leader's services are reconfigured, or stopped if that is impossible.

    This includes a service that learns of its leadership only from an environment variable.
    """
    with ExitStack() as stack:
        hosts = start_hosts(tmp_path, net, stack, SERVICES)
        old_leader, other = hosts[:2]
        old_leader.until(
            "the config files name the host as leader",
            lambda: all(
                read_config(old_leader, name)["leads"] for name in SERVICES if name != "environment"
            ),
        )
        tokens, pid = (
            {name: get_lease_status(old_leader, name)["token"] for name in SERVICES},
            old_leader.service_status("reconfigures")["pid"],
        )
        # The term is the lease's fencing token, and only the leader's environment has it.
        assert read_terms(old_leader)[-1] == f"term={tokens['environment']}"
        assert read_terms(old_leader)[-1] not in read_terms(other)
        # Cut the leader off from the other hosts.
        net.part([0])
        for name in iter_failovers(other, tokens):
            row = old_leader.service_status(name)
            assert get_lease_status(old_leader, name)["leader"] is None
            if name == "reconfigures":
                assert (row["pid"], row["state"]) == (pid, "ready")
                assert read_config(old_leader, name) == {
                    **read_config(old_leader, name),
                    "term": 0,
                    "leads": False,
                    "leader": "",
                }
                assert old_leader.recorded_events(name)[-1].split()[0] == "hup", (
                    "the process should have been reloaded"
                )
            else:
                assert row["pid"] is None, f"{name} waits for a leader"
                assert "is waiting for a leader" in row["because"]
        old_leader.until(
            "the old leader reports the lost quorum",
            lambda: not get_lease_status(old_leader, "restarts")["quorum"],
        )
        assert "no quorum" in get_lease_status(old_leader, "restarts")["because"]


def iter_failovers(host: RealSupervisor, tokens: dict[str, int]) -> Iterator[str]:
    """Yield each service name as soon as `host` sees a new leader for its group."""
    pending = dict(tokens)
    while pending:
        changed: list[str] = []

        def find_failover(changed: list[str] = changed) -> list[str]:
            changed[:] = [
                name
                for name, token in pending.items()
                if (get_lease_status(host, name)["token"] or 0) > token
            ][:1]
            return changed

        host.until(f"another host leads {', '.join(pending)}", find_failover)
        del pending[changed[0]]
        yield changed[0]


def test_stopped_leader_releases_its_lease(tmp_path: Path, net: Network) -> None:
    """The other hosts do not have to wait for the lease to expire."""
    with ExitStack() as stack:
        first, other, _ = start_hosts(tmp_path, net, stack, {"web": {}})
        token = get_lease_status(first, "web")["token"]
        first.until(
            "the leader knows that all electors have voted for it",
            lambda: all(row["voted_for"] for row in get_lease_status(first, "web")["electors"]),
        )
        first.send_command("term")
        other.until(
            "another host leads", lambda: (get_lease_status(other, "web")["token"] or 0) > token
        )
        first.process.wait(timeout=60)
        assert "this host is no longer the leader: lease released" in first.log()
