"""End-to-end firewall tests with real supervisors, each in its own network namespace.

An isolated service runs as its own user, and nftables closes its ports. Only services that bind to
it (declare it as a dependency) and clients listed in `publish` may connect.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest

from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from steadlib.linux.service_user import list_service_users
from steadlib.messages import to_plain
from supervisor.features.firewall.core.rejections import ENTRIES_MAX, list_sets, parse_key
from supervisor.features.firewall.table import Table, find_nft
from supervisor.fleet.core.declaration import Declaration, DeclaredHost, Protection
from supervisor.fleet.core.depot_access import DEPOT_PORT
from supervisor.model.groups.exposure import Rejection
from tests.support.fleet.namespaces import Network, find_namespace_obstacle, ip, network
from tests.support.network_isolation import CLONE_NEWNET, LIBC
from tests.support.supervisor.real_supervisor import (
    STEAD,
    RealSupervisor,
    install_package,
    run_supervisor,
)
from tests.support.waiting import until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        bool(find_namespace_obstacle()) or not find_nft(), reason="needs network namespaces"
    ),
]

KEY = generate_ring_key("prod", "20260101000000")
# The users are real, so their names must not collide with those of another test process.
DB, APP, BLOG, PROXY = (f"{name}{os.getpid()}" for name in ("db", "app", "blog", "proxy"))
ROOT, UNRELATED_UID = 0, 54321
# An echo server on the sockets that it inherits, on the TCP port `port` unless it inherits one, and
# on the TCP and the UDP port `extra`. A UDP port prevents overlapping updates, so a service that
# asks for them has none.
SERVER = """
import os, select, socket, sys
port, extra, has_udp_port = map(int, sys.argv[1:])
def listen(number):
    return socket.create_server(("", number), family=socket.AF_INET6, dualstack_ipv6=True)
listeners = [socket.socket(fileno=3) if "LISTEN_FDS" in os.environ else listen(port), listen(extra)]
datagrams = socket.socket(type=socket.SOCK_DGRAM)
if has_udp_port:
    datagrams.bind(("", extra))
connections = []
while True:
    for sock in select.select([*listeners, datagrams, *connections], [], [])[0]:
        if sock in listeners:
            connections.append(sock.accept()[0])
        elif sock is datagrams:
            sock.sendto(*sock.recvfrom(100))
        elif data := sock.recv(100):
            sock.send(data)
        else:
            connections.remove(sock)
"""


class Machine:
    """A network namespace with a root directory, and a supervisor after `start`."""

    def __init__(self, net: Network, number: int, path: Path, stack: ExitStack) -> None:
        self.net, self.number, self._stack = net, number, stack
        self.address = net.address(number)
        self.root = Root(path)
        KeyCache(self.root.keys).store(KEY)

    def start(self, *within: str) -> RealSupervisor:
        options = ["--ring=prod", "--no-mdns", f"--listen-gossip={self.address}:9638"]
        if self.number:
            options.append(f"--peer={self.net.address(0)}:9638")
        self.host = self._stack.enter_context(
            run_supervisor(self.root, *options, within=(*self.net.within(self.number), *within))
        )
        return self.host

    def load(self, name: str, port: int, settings: str = "", exports: str = "", **options) -> int:
        """Load an echo server on `port` and the undeclared `port + 1`, and return its user."""
        has_udp_port = "overlap = true" not in settings
        files = {
            "server.py": SERVER,
            "hooks/run": "#!/bin/sh\nexec /usr/bin/python3 {{pkg.path}}/server.py "
            "{{cfg.port}} {{cfg.extra}} " + f"{has_udp_port:d}\n",
            "config/service.json": "",
            "default.toml": f"port = {port}\nextra = {port + 1}\nssh_port = 22\nmail_port = 25\n",
            "EXPORTS": f"port=port\n{exports}",
            "BINDS_OPTIONAL": "db=port\n",
            "service.toml": settings
            + '\n[ready]\ntcp = "127.0.0.1:{{cfg.extra}}"\ninterval_s = 0.1\n',
        }
        install_package(self.root, f"t/{name}/1/20260101000000", files=files)
        row = self.host.load(f"t/{name}", **{"isolate": True, **options})
        return Path(f"/proc/{row['pid']}").stat().st_uid

    @contextmanager
    def enter_namespace(self) -> Iterator[None]:
        with (
            open("/proc/thread-self/ns/net", "rb") as original,
            open(f"/run/netns/{self.net.space(self.number)}", "rb") as target,
        ):
            assert LIBC.setns(target.fileno(), CLONE_NEWNET) == 0
            try:
                yield
            finally:
                LIBC.setns(original.fileno(), CLONE_NEWNET)

    def open_socket(self, uid: int, address: str = "", kind=socket.SOCK_STREAM) -> socket.socket:
        """Return a socket for the address's IP version that belongs to this host and the user."""
        with self.enter_namespace():
            LIBC.setfsuid(uid)
            try:
                return socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET, kind)
            finally:
                LIBC.setfsuid(ROOT)

    def reaches(self, uid: int, address: str, port: int, kind=socket.SOCK_STREAM) -> bool:
        with self.open_socket(uid, address, kind) as sock:
            # The kernel completes a handshake at once, but a datagram waits for the server.
            sock.settimeout(0.5 if kind == socket.SOCK_STREAM else 3)
            try:
                sock.connect((address, port))
                return kind == socket.SOCK_STREAM or echoes(sock)
            except OSError:
                return False

    @contextmanager
    def listen(self, address: str, port: int, uid: int = ROOT) -> Iterator[None]:
        with self.open_socket(uid, address) as sock:
            sock.bind((address, port))
            sock.listen(1000)
            yield

    def nft(self, *words: str) -> str:
        command = [*self.net.within(self.number), find_nft(), *words]
        return subprocess.run(command, capture_output=True, text=True, check=True).stdout

    def list_rejections(self) -> set[Rejection]:
        """Return what the kernel has recorded for the first isolated service."""
        with self.enter_namespace():
            table = Table(self.root)
            return {
                parse_key(key, kind)
                for name, kind, _ in list_sets(0)
                for key in table.list_keys(name)
            }

    def list_tables(self) -> dict[str, int]:
        """Return the handle of each table, which changes whenever the table is replaced."""
        entries = json.loads(self.nft("--json", "list", "tables"))["nftables"]
        return {item["table"]["name"]: item["table"]["handle"] for item in entries[1:]}


def echoes(sock: socket.socket) -> bool:
    sock.send(b"x")
    return sock.recv(1) == b"x"


@pytest.fixture
def machines(tmp_path: Path) -> Iterator[list[Machine]]:
    with network(3) as net, ExitStack() as stack:
        stack.callback(delete_users, tmp_path)
        yield [Machine(net, number, tmp_path / f"h{number}", stack) for number in range(3)]


def delete_users(directory: Path) -> None:
    for user in list_service_users(directory):
        subprocess.run(["userdel", user], check=True)


def test_only_allowed_users_of_allowed_hosts_reach_a_service(machines: list[Machine]) -> None:
    server, client, outsider = machines
    server.start()
    client.start()
    db = server.load(DB, 7000)
    app = client.load(APP, 7100, binds=[f"db:{DB}.default"])
    blog = client.load(BLOG, 7200)
    for port, kind in (
        (7000, socket.SOCK_STREAM),
        (7001, socket.SOCK_STREAM),
        (7001, socket.SOCK_DGRAM),
    ):
        target = (server.address, port, kind)
        until("the application is admitted", lambda t=target: client.reaches(app, *t))
        until("its neighbor is refused", lambda t=target: not client.reaches(blog, *t))
        assert client.reaches(ROOT, *target)
        assert not outsider.reaches(ROOT, *target)
        assert not server.reaches(UNRELATED_UID, *target)
    for address in ("127.0.0.1", "::1"):
        assert server.reaches(db, address, 7000)
        assert not server.reaches(UNRELATED_UID, address, 7000)
    assert not server.reaches(db, client.address, 7100)

    # Restarts of the services and of the supervisors change no rule.
    tables = server.list_tables(), client.list_tables()
    for machine, name in ((server, DB), (client, APP)):
        pid = machine.host.service_status(name)["pid"]
        os.kill(pid, signal.SIGKILL)
        machine.host.until_restarted(name, pid)
        machine.host.kill_supervisor()
        machine.host.until_state(name, "ready")
    assert client.reaches(app, server.address, 7001, socket.SOCK_DGRAM)
    assert not outsider.reaches(ROOT, server.address, 7001, socket.SOCK_DGRAM)
    assert (server.list_tables(), client.list_tables()) == tables

    # Changing the allowed clients neither restarts the server nor cuts an open connection.
    with client.open_socket(app) as connection:
        connection.connect((server.address, 7000))
        pid = server.host.service_status(DB)["pid"]
        server.load(DB, 7000, force=True, publish=[f"7001={BLOG}.default", outsider.address])
        until("the group is admitted", lambda: client.reaches(blog, server.address, 7001))
        until(
            "the address is admitted", lambda: outsider.reaches(UNRELATED_UID, server.address, 7000)
        )
        assert not client.reaches(blog, server.address, 7000)
        client.host.send_command("unload", name=APP)
        until("the host is refused", lambda: not client.reaches(ROOT, server.address, 7000))
        assert echoes(connection)
        assert server.host.service_status(DB)["pid"] == pid


def test_user_of_stopped_service_can_still_reach_its_servers(machines: list[Machine]) -> None:
    server, client, _ = machines
    server.start()
    client.start()
    server.load(DB, 7000)
    binds = [f"db:{DB}.default"]
    remote, local = client.load(APP, 7100, binds=binds), server.load(BLOG, 7200, binds=binds)
    for machine, name in ((client, APP), (server, BLOG)):
        machine.host.send_command("stop", name=name)
        machine.host.until_state(name, "down")
    client.host.stop()  # This deletes the table and its stored inputs, as a clean reboot does.
    until("the host is refused", lambda: not client.reaches(UNRELATED_UID, server.address, 7000))
    server.host.stop()
    server.start().until_state(DB, "ready")
    client.start()
    until("the local client is admitted", lambda: server.reaches(local, "127.0.0.1", 7000))
    until("the remote client is admitted", lambda: client.reaches(remote, server.address, 7000))
    assert not client.reaches(UNRELATED_UID, server.address, 7000)
    # The supervisor's HTTP API (port 9631) stays closed to the service's user.
    assert not client.reaches(remote, "127.0.0.1", 9631)


def test_second_server_address_does_not_bypass_user_filter_on_client(
    machines: list[Machine],
) -> None:
    server, client, outsider = machines
    second = server.net.address(100)
    ip("-n", server.net.space(0), "addr", "add", f"{second}/24", "dev", f"{server.net.mark}p0")
    server.start()
    client.start()
    db = server.load(DB, 7000, publish=[outsider.address])
    app = client.load(APP, 7100, binds=[f"db:{DB}.default"])
    until("the application is admitted", lambda: client.reaches(app, server.address, 7000))
    assert not client.reaches(UNRELATED_UID, second, 7000)
    assert outsider.reaches(UNRELATED_UID, second, 7000)
    pid = server.host.send_command("sup status")["pid"]
    os.kill(pid, signal.SIGSTOP)  # Only the handshake rules cover the next port.
    try:
        with server.listen("0.0.0.0", 9000, uid=db):
            assert client.reaches(app, server.address, 9000)
            assert not client.reaches(UNRELATED_UID, second, 9000)
    finally:
        os.kill(pid, signal.SIGCONT)


def test_a_server_behind_nat_admits_its_clients(machines: list[Machine]) -> None:
    server, client, _ = machines
    public = server.net.address(100)  # The server advertises this address, but does not have it.
    options = ("--ring=prod", "--no-mdns", f"--listen-gossip={server.address}:9638")
    with run_supervisor(
        server.root, *options, f"--sys-ip-address={public}", within=server.net.within(0)
    ) as server.host:
        private = server.net.address(101)
        ip("-n", server.net.space(0), "addr", "add", f"{private}/24", "dev", f"{server.net.mark}p0")
        client.start()
        server.load(DB, 7000)
        app = client.load(APP, 7100, binds=[f"db:{DB}.default"])
        until("the application is admitted", lambda: client.reaches(app, private, 7000))


# The port is opened either by Stead's parent process (the holder) or by the service itself.
@pytest.mark.parametrize("sockets", ['listen = ["{{cfg.port}}"]', ""], ids=["holder", "own"])
def test_the_proxy_is_public_and_reaches_only_web_ports(
    machines: list[Machine], sockets: str
) -> None:
    edge, server, outsider = machines
    edge.start()
    server.start()
    proxy = edge.load(PROXY, 8080, 'routes = true\nlisten = ["{{cfg.port}}"]')
    # By default, an update warms up for 10 s and waits up to 60 s for open connections.
    server.load(APP, 7100, f"overlap = true\n{sockets}\n[drain]\ntimeout_s = 3", warm_up_s=1)
    assert outsider.reaches(ROOT, edge.address, 8080)
    assert not outsider.reaches(ROOT, edge.address, 8081)
    assert not edge.reaches(proxy, server.address, 7100)
    server.host.apply(f"{APP}.default", 1, '[web]\ndomains = ["example.org"]\n')
    until("the proxy is admitted", lambda: edge.reaches(proxy, server.address, 7100))
    until("other users are refused", lambda: not edge.reaches(UNRELATED_UID, server.address, 7100))
    assert not edge.reaches(ROOT, server.address, 7101)

    # The port stays closed, and open to the proxy, during a zero-downtime update.
    pid = server.host.service_status(APP)["pid"]
    server.host.apply(f"{APP}.default", 2, 'extra = 7102\n[web]\ndomains = ["example.org"]\n')
    # Only the new instance listens on port 7102, and only the old one on 7101.
    has_overlapped = False

    def is_updated() -> bool:
        nonlocal has_overlapped
        has_overlapped |= all(server.reaches(ROOT, "127.0.0.1", port) for port in (7102, 7101))
        assert edge.reaches(proxy, server.address, 7100)
        assert not server.reaches(UNRELATED_UID, "127.0.0.1", 7100)
        return not Path(f"/proc/{pid}").exists()

    until("the old instance exits", is_updated, retry_on=(), within_s=120)
    assert has_overlapped
    assert edge.reaches(proxy, server.address, 7100)
    assert not outsider.reaches(ROOT, server.address, 7100)


def test_the_table_exists_only_while_it_is_needed(machines: list[Machine]) -> None:
    server, _, outsider = machines
    host = server.start()
    server.nft("add", "table", "inet", "other")
    server.load(DB, 7000, isolate=False)
    assert [*server.list_tables()] == ["other"]
    server.load(DB, 7000, force=True)
    name = Table(server.root).name
    assert {*server.list_tables()} == {"other", name}
    # Rules that another program flushes are restored.
    for words in (("flush", "table", "inet", name), ("flush", "ruleset")):
        server.nft(*words)
        until("the rules are restored", lambda: not outsider.reaches(ROOT, server.address, 7000))
    host.stop()
    assert not server.list_tables()
    host = server.start()
    host.until("the service starts", lambda: host.service_status(DB)["pid"])
    assert [*server.list_tables()] == [name]
    host.send_command("unload", name=DB)
    until("the table is deleted", lambda: not server.list_tables())


def test_ports_of_other_programs_stay_open(machines: list[Machine]) -> None:
    server, _, outsider = machines
    server.start()
    with server.listen("0.0.0.0", 25):
        server.load(DB, 7000, exports="ssh_port=ssh_port\nmail_port=mail_port\n")
        with server.listen("0.0.0.0", 22):
            assert outsider.reaches(ROOT, server.address, 22)
        assert outsider.reaches(ROOT, server.address, 25)
        assert server.reaches(UNRELATED_UID, "127.0.0.1", 25)
    assert not outsider.reaches(ROOT, server.address, 7000)


@pytest.mark.parametrize("address", ["169.254.169.254", "fd00:ec2::254"])
def test_an_isolated_service_reaches_neither_the_metadata_service_nor_the_gateway(
    machines: list[Machine], address: str
) -> None:
    """The metadata service is a listener of this test, on the loopback of its own namespace."""
    server = machines[0]
    options = ["nodad"] if ":" in address else []
    ip("-n", server.net.space(0), "addr", "add", address, "dev", "lo", *options)
    with server.listen(address, 80), server.listen(address, 53):
        server.start()
        db = server.load(DB, 7000)
        # Port 9631 is the gateway, the supervisor's HTTP API.
        for target in ((address, 80), ("127.0.0.1", 9631)):
            assert server.reaches(UNRELATED_UID, *target)
            assert not server.reaches(db, *target)
        # DNS on the metadata address stays reachable.
        assert server.reaches(db, address, 53)
        expected = {Rejection(address, 80, is_to_metadata=True)}
        until(
            "the request is recorded",
            lambda: not server.reaches(db, address, 80) and server.list_rejections() == expected,
        )


@pytest.mark.parametrize(
    "wrapper",
    [
        ("setpriv", "--bounding-set=-net_admin", "--inh-caps=-net_admin"),
        ("unshare", "--mount", "sh", "-c", 'mount --bind /dev/null "$0" && exec "$@"', find_nft()),
    ],
    ids=["privilege", "nft"],
)
def test_host_without_firewall_support_runs_service_with_warning(
    machines: list[Machine], wrapper: tuple[str, ...]
) -> None:
    server, _, outsider = machines
    host = server.start(*wrapper)
    server.load(DB, 7000)
    (notice,) = host.service_status(DB)["isolation"]
    assert outsider.reaches(ROOT, server.address, 7000)
    command = [*STEAD, "svc", "load", f"--root={server.root.path}", f"t/{DB}", "--force"]
    result = subprocess.run(command, capture_output=True, text=True, check=True)
    assert notice["fix"] in result.stderr


def test_a_client_shows_that_its_host_cannot_filter_users(machines: list[Machine]) -> None:
    server, client, _ = machines
    server.start()
    host = client.start("setpriv", "--bounding-set=-net_admin", "--inh-caps=-net_admin")
    server.load(DB, 7000)
    client.load(APP, 7100, isolate=False, binds=[f"db:{DB}.default"])
    client.load(BLOG, 7200, isolate=False)
    until(
        "only the client warns",
        # `less` lists the restrictions that the host cannot enforce.
        lambda: len(host.service_status(APP)["less"]) > len(host.service_status(BLOG)["less"]),
    )


def test_an_undeclared_port_is_closed_to_other_hosts_without_the_supervisor(
    machines: list[Machine],
) -> None:
    server, client, outsider = machines
    host = server.start()
    db = server.load(DB, 7000, publish=[client.address])
    pid = host.send_command("sup status")["pid"]
    os.kill(pid, signal.SIGSTOP)
    try:
        with server.listen(server.address, 9000, uid=db):
            assert client.reaches(ROOT, server.address, 9000)
            assert not outsider.reaches(ROOT, server.address, 9000)
    finally:
        os.kill(pid, signal.SIGCONT)


def test_networks_of_both_ip_versions_can_be_published(machines: list[Machine]) -> None:
    server, client, outsider = machines
    for machine in machines:
        namespace, interface = (
            machine.net.space(machine.number),
            f"{machine.net.mark}p{machine.number}",
        )
        ip(
            "-n",
            namespace,
            "addr",
            "add",
            f"fd00:7::{machine.number + 1}/64",
            "dev",
            interface,
            "nodad",
        )
    server.start()
    overlapping = ["fd00:7::2", "10.0.0.0/8", "10.199.0.0/16"]
    server.load(DB, 7000, publish=overlapping)
    until(
        "IPv6 neighbor discovery completes",
        lambda: client.reaches(UNRELATED_UID, "fd00:7::1", 7000),
    )
    assert not outsider.reaches(ROOT, "fd00:7::1", 7000)
    assert outsider.reaches(UNRELATED_UID, server.address, 7000)


def test_two_roots_keep_their_own_tables_and_a_leftover_table_can_be_removed(
    machines: list[Machine], tmp_path: Path
) -> None:
    first, _, outsider = machines
    first.start()
    first.load(DB, 7000)
    with ExitStack() as stack:
        second = Machine(first.net, 0, tmp_path / "second", stack)
        options = ("--ring=prod", "--no-mdns", "--listen-gossip=127.0.0.1:9700")
        second.host = stack.enter_context(
            run_supervisor(second.root, *options, within=first.net.within(0))
        )
        second.load(APP, 7100)
        assert not outsider.reaches(ROOT, first.address, 7100)
        leftover = first.nft("list", "table", "inet", Table(second.root).name)
    assert not outsider.reaches(ROOT, first.address, 7000)
    # Recreate the second table, as if its supervisor had crashed.
    first.nft(leftover)
    with first.enter_namespace():
        assert not Table(second.root).remove()
    assert [*first.list_tables()] == [Table(first.root).name]


def test_rejected_clients_are_recorded_unless_they_are_public(machines: list[Machine]) -> None:
    server, neighbor, visitor = machines
    for machine in (server, visitor):
        namespace, interface = (
            machine.net.space(machine.number),
            f"{machine.net.mark}p{machine.number}",
        )
        ip("-n", namespace, "addr", "add", f"198.51.100.{machine.number + 1}/24", "dev", interface)
    server.start()
    db = server.load(DB, 7000)
    until("the rules are complete", lambda: "7001" in server.nft("list", "ruleset"))
    assert server.reaches(db, "127.0.0.1", 7000)
    # The visitor has a public address, so its rejection is not recorded.
    assert not visitor.reaches(ROOT, "198.51.100.1", 7000)
    assert not neighbor.reaches(ROOT, server.address, 7000)
    assert not server.reaches(UNRELATED_UID, "::1", 7000)
    assert server.list_rejections() == {Rejection(neighbor.address, 7000), Rejection("::1", 7000)}

    for number in range(1, 2 * ENTRIES_MAX):  # A full set must not open the port.
        with server.open_socket(UNRELATED_UID) as sock:
            sock.bind((f"127.0.0.{number}", 0))
            assert sock.connect_ex(("127.0.0.1", 7000)) != 0
    # The IPv4 set is full, and the IPv6 set has one entry.
    assert len(server.list_rejections()) == ENTRIES_MAX + 1
    server.load(DB, 7000, force=True, publish=[neighbor.address])
    until("the record is cleared", lambda: not server.list_rejections())


def declare_depot(host: RealSupervisor, *, isolate: bool) -> None:
    authority = ssl.create_default_context().get_ca_certs(binary_form=True)[0]
    member_id = host.send_command("sup status")["member_id"]
    declaration = Declaration(
        hosts={"root@depot": DeclaredHost(("depot",), member_id)},
        depot_url=f"https://depot:{DEPOT_PORT}",
        depot_authority=ssl.DER_cert_to_PEM_cert(authority),
        protection=Protection(isolate=isolate),
    )
    revision = host.send_command("fleet state")["revision"]
    host.send_command(
        "fleet publish", declaration=to_plain(declaration), expected_revision=revision, groups={}
    )


@pytest.mark.parametrize("removal", ["ring depart", "ring expel"])
def test_only_members_reach_the_depot_of_an_isolated_fleet(
    machines: list[Machine], removal: str
) -> None:
    depot, member, outsider = machines
    target = (ROOT, depot.address, DEPOT_PORT)
    with depot.listen("0.0.0.0", DEPOT_PORT):
        declare_depot(depot.start(), isolate=True)
        until("the port is closed", lambda: not outsider.reaches(*target))
        with outsider.open_socket(ROOT) as sock:
            sock.settimeout(0.5)
            with pytest.raises(TimeoutError):
                sock.connect((depot.address, DEPOT_PORT))
        for address in ("127.0.0.1", depot.address):  # An SSH tunnel arrives at the first one.
            assert depot.reaches(UNRELATED_UID, address, DEPOT_PORT)
        member.start()
        until("the new member is admitted", lambda: member.reaches(*target), within_s=10)

        tables = depot.list_tables()
        depot.host.kill_supervisor()
        assert depot.list_tables() == tables
        depot.host.stop()
        assert not outsider.reaches(*target)
        depot.nft("flush", "ruleset")  # A reboot loses the table.
        depot.start()
        until("the port is closed again", lambda: not outsider.reaches(*target))
        until("the member is admitted again", lambda: member.reaches(*target))

        member_id = member.host.send_command("sup status")["member_id"]
        depot.host.send_command(removal, member=member_id)
        until("the former member is refused", lambda: not member.reaches(*target))
        declare_depot(depot.host, isolate=False)
        until("the port is open", lambda: outsider.reaches(*target))
        assert not depot.list_tables()


def test_a_depot_that_cannot_be_closed_is_a_problem(machines: list[Machine]) -> None:
    depot = machines[0]
    host = depot.start("setpriv", "--bounding-set=-net_admin", "--inh-caps=-net_admin")
    declare_depot(host, isolate=True)
    until("the supervisor reports the problem", lambda: "CAP_NET_ADMIN" in host.log())
