"""Tests that an idle supervisor does little work and still notices changes promptly.

Work is measured as Python calls and event loop callbacks per second of virtual time.
"""

from __future__ import annotations

import json
import socket
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from unittest.mock import Mock

import pytest

from hart.root import Root
from hart.toml import dumps
from steadlib.files import write_atomic
from steadlib.limits import HISTORY_POLL_S
from supervisor.api.file_watch import WATCH_S
from supervisor.base.condition import IDLE_POLL_S
from supervisor.certificates.keeper import CertificateKeeper
from supervisor.cluster.lease.electors import Electors
from supervisor.cluster.rollout.alarm_reader import AlarmReader
from supervisor.cluster.rollout.channel_poller import ChannelPoller
from supervisor.features.events.recorder import Recorder
from supervisor.features.firewall import driver
from supervisor.features.notifications.stored_webhook import StoredWebhook
from supervisor.features.private_network import routes
from supervisor.features.private_network.monitor import GRACE_S
from supervisor.features.private_network.rules import STATUS_FILE
from supervisor.features.restore.core import history
from supervisor.features.restore.recorder import HistoryRecorder
from supervisor.holder import sock_diag
from supervisor.model.private_network import NETWORK_GROUP, NETWORK_SERVICE
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.admission.secret_permits import SecretPermits
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.host import FleetHost
from tests.support.sim.fleet.service import PACKAGE
from tests.support.sim.fleet.tls_ring import CA, Ring
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_depot import SimulatedDepot
from tests.support.supervisor.simulated_supervisor import Parts, SimulatedSupervisor, simulated

BACKGROUND_PARTS: Parts = (
    CertificateKeeper,
    HistoryRecorder,
    lambda host: ChannelPoller(host, host.rollouts, host.proposer),
    lambda host: AlarmReader(host, host.rollouts),
    lambda host: Electors(host, host.leases, host.lifecycle.count_volumes),
    lambda host: StoredWebhook(host, host.rollouts),
    lambda host: host.parts[Recorder],
    lambda host: host.parts[SecretPermits],
)
SETTLED_S = 130.0  # Long enough for the first depot poll and history write.
PERIOD_S = 60
CALLBACK_RUNNERS = ("Handle._run", "ProcessLoop._run_handle")


def load(host: SimulatedSupervisor, name: str) -> None:
    install_package(host.root, f"t/{name}/1.0/20260101000000", files={"service.toml": ""})
    host.load(f"t/{name}")


@contextmanager
def idle_host(path: Path, services: int) -> Iterator[SimulatedSupervisor]:
    with simulated(
        Root(path),
        in_ring=True,
        depot=SimulatedDepot(),
        parts=BACKGROUND_PARTS,
        verify_period_s=0.0,
    ) as host:
        for number in range(services):
            load(host, f"s{number}")
        host.wait(SETTLED_S)
        yield host


def measure_work(host: SimulatedSupervisor | FleetHost) -> tuple[float, float]:
    """Return the number of Python calls and of event loop callbacks per simulated second."""
    calls = callbacks = 0

    def count(frame: FrameType, event: str, _: object) -> None:
        nonlocal calls, callbacks
        calls += event == "call"
        callbacks += event == "call" and frame.f_code.co_qualname in CALLBACK_RUNNERS

    previous_profiler = sys.getprofile()
    sys.setprofile(count)
    try:
        host.wait(PERIOD_S)
    finally:
        sys.setprofile(previous_profiler)
    return calls / PERIOD_S, callbacks / PERIOD_S


@pytest.mark.slow
def test_idle_service_adds_no_wakeups_and_few_calls(tmp_path: Path) -> None:
    """Its spec file costs one `stat` per second. All other work is event-driven or infrequent."""
    with idle_host(tmp_path / "few", 1) as host:
        few_calls, few_callbacks = measure_work(host)
    with idle_host(tmp_path / "many", 11) as host:
        calls, callbacks = measure_work(host)
    # The bounds are regression budgets per second: for the whole host, for the ten extra services
    # together, and for each extra service.
    assert few_callbacks < 12
    assert callbacks - few_callbacks < 0.5
    assert (calls - few_calls) / 10 < 10


@pytest.mark.slow
def test_an_idle_host_notices_a_change_as_soon_as_a_busy_one(tmp_path: Path) -> None:
    """A change wakes the components instead of waiting for their next idle poll."""
    with idle_host(tmp_path, 1) as host:
        for name in ("a", "b"):  # An idle poll could coincide with at most one of the two loads.
            load(host, name)
            host.wait(2 * HISTORY_POLL_S)
            assert (
                host.internals.records.get(history.key_of(ServiceGroup(name, "default")))
                is not None
            )
            host.wait(IDLE_POLL_S / 3)


@pytest.mark.slow
def test_an_idle_host_notices_files_that_are_written_in_place_or_removed(tmp_path: Path) -> None:
    with idle_host(tmp_path, 1) as host:
        user_config = host.root.user_config("s0")
        user_config.parent.mkdir(parents=True)
        # Each change restarts the service, so the number of starts counts up from 2.
        for starts, change in enumerate(
            (
                lambda: user_config.write_text('word = "a"'),
                lambda: user_config.write_text('word = "bb"'),
                user_config.unlink,
            ),
            2,
        ):
            change()
            host.wait(WATCH_S + 4)  # Include time for the restart.
            assert len(host.start_times("s0")) == starts
        spec = host.settings.specs_dir / "s0.spec"
        spec.write_text(spec.read_text().replace('"up"', '"down"'))
        host.wait(2 * WATCH_S)
        assert not host.internals.services["s0"].spec.should_run


@pytest.mark.slow
def test_idle_host_notices_replaced_spec_at_next_poll(tmp_path: Path) -> None:
    with idle_host(tmp_path, 1) as host:
        spec = host.settings.specs_dir / "s0.spec"
        for iteration, (old, new) in enumerate([("up", "down"), ("down", "up")] * 2):
            # Vary the timing to cover both even and odd polls.
            host.wait(IDLE_POLL_S / 3 // 2 * 2 + iteration // 2 * WATCH_S)
            write_atomic(spec, spec.read_bytes().replace(f'"{old}"'.encode(), f'"{new}"'.encode()))
            host.wait(WATCH_S)
            assert host.internals.services["s0"].spec.should_run == (new == "up")


class FakeKernel:
    """The sockets and the firewall table of a simulated host."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.sockets: dict[int, list[sock_diag.SocketInfo]] = {}
        self.ruleset = None
        self.add_guard_route = Mock()
        self.remove_private_network = Mock()
        initialize = driver.Firewall.__init__

        class AsRoot:
            can_switch_user = True

            def __init__(self, host: object) -> None:
                self._host = host

            def __getattr__(self, name: str) -> object:
                return getattr(self._host, name)

        for target, name, value in (
            (
                driver.Firewall,
                "__init__",
                lambda part, host, sync: initialize(part, AsRoot(host), sync),
            ),
            (
                driver.Table,
                "contains",
                lambda _, version: self.ruleset and self.ruleset.version == version,
            ),
            (driver.Table, "replace", lambda _, ruleset: setattr(self, "ruleset", ruleset)),
            (driver.Table, "find_obstacle", lambda _: None),
            (driver, "is_behind_nat", lambda _: False),
            (
                sock_diag,
                "iter_sockets",
                lambda kind, _: self.sockets.get(kind, []),
            ),
            (routes, "add_guard_route", self.add_guard_route),
            (routes, "remove_private_network", self.remove_private_network),
        ):
            monkeypatch.setattr(target, name, value)


@pytest.fixture
def kernel(monkeypatch: pytest.MonkeyPatch) -> FakeKernel:
    return FakeKernel(monkeypatch)


def write_tunnel_status(host: FleetHost, error: str = "") -> None:
    path = host.root.service(NETWORK_SERVICE) / STATUS_FILE
    path.parent.mkdir(parents=True, exist_ok=True)
    write_atomic(path, json.dumps({"public_key": "k", "error": error}).encode())


@pytest.fixture
def project_host(
    tmp_path: Path, kernel: FakeKernel, monkeypatch: pytest.MonkeyPatch
) -> Iterator[FleetHost]:
    """Return a whole supervisor with isolation, a certificate, a tunnel and a finished rollout."""
    with simulated_fleet(tmp_path, auto_scaling=False, aws_identity=False) as fleet:
        ring = Ring(fleet)
        monkeypatch.setattr(CertificateKeeper.__init__, "__defaults__", (ring.begin_order,))
        fleet.publish("t/web/1")
        fleet.publish(
            "t/web-server/1", {"service.toml": "routes = true\n" + PACKAGE["service.toml"]}
        )
        host = fleet.add_host()
        host.load("t/web-server")
        host.load("t/web", isolate=True, strategy="rolling")
        write_tunnel_status(host)
        hosts = {host.internals.sys.member_id: {"address": "10.213.0.1", "public-key": "k"}}
        for group, table in (
            (NETWORK_GROUP, {"range": "10.213.0.0/20", "hosts": hosts}),
            ("web.default", {"web": {"domains": ["shop.test"]}}),
        ):
            host.send_command("config apply", group=group, body=dumps(table).encode(), wait_s=0)
        run(host, "certificate", "authority", "web-server.default", CA, "--agree-tos")
        host.wait(90)
        assert ring.list_hosts_with("certificates/shop.test/privkey.pem")
        assert not host.internals.rollouts.get_rollout(ServiceGroup("web", "default")).open
        assert kernel.ruleset
        assert host.internals.census.network.range
        yield host


@pytest.mark.simulation
def test_an_idle_project_host_runs_few_callbacks(project_host: FleetHost) -> None:
    calls, callbacks = measure_work(project_host)
    # The bounds are regression budgets per second.
    assert callbacks < 23
    assert calls < 750


@pytest.mark.simulation
def test_idle_project_host_reacts_to_kernel_changes_within_a_second(
    project_host: FleetHost, kernel: FakeKernel
) -> None:
    host = project_host
    port = host.internals.firewall.get_exposure("web").ports[0].number
    foreign_socket = sock_diag.SocketInfo(
        inode=1, state=0, port=port, receive_queue=0, send_queue=0, uid=54321, address="::"
    )
    # An idle poll could coincide with at most one of the two iterations.
    for protocol in (socket.IPPROTO_TCP, socket.IPPROTO_UDP):
        # Deleted firewall rules are restored.
        ruleset, kernel.ruleset = kernel.ruleset, None
        kernel.add_guard_route.reset_mock()
        host.wait(1.1)
        assert kernel.ruleset == ruleset
        assert kernel.add_guard_route.called
        # Another user's socket on the service's port changes the rules.
        kernel.sockets[protocol] = [foreign_socket]
        host.wait(1.1)
        assert kernel.ruleset != ruleset
        # A tunnel error is reported after the grace period, and cleared within a second.
        write_tunnel_status(host, "broken")
        host.wait(GRACE_S - 2)
        assert not host.internals.tunnel.problem
        host.wait(3.1)
        assert host.internals.tunnel.problem.cause == "broken"
        write_tunnel_status(host)
        host.wait(1.1)
        assert not host.internals.tunnel.problem


def test_interface_of_a_removed_network_is_deleted_once_after_its_tunnel_has_stopped(
    tmp_path: Path, kernel: FakeKernel
) -> None:
    with simulated_fleet(tmp_path, auto_scaling=False, aws_identity=False) as fleet:
        fleet.publish(f"t/{NETWORK_SERVICE}/1")
        host = fleet.add_host()
        host.load(f"t/{NETWORK_SERVICE}")
        write_tunnel_status(host)
        hosts = {host.internals.sys.member_id: {"address": "10.213.0.1", "public-key": "k"}}
        for table in ({"range": "10.213.0.0/20", "hosts": hosts}, {"range": "10.213.0.0/20"}):
            assert not kernel.remove_private_network.called
            body = dumps(table).encode()
            host.send_command(
                "config apply", group=NETWORK_GROUP, body=body, replace=True, wait_s=0
            )
            host.wait(30)
        assert host.internals.census.network.range is None
        # A tunnel that has not read its new settings creates the interface again.
        kernel.remove_private_network.reset_mock()
        run(host, "svc", "unload", NETWORK_SERVICE)
        host.wait(30)
        assert kernel.remove_private_network.call_count == 1
