"""Run the instances of an emulated account as lab hosts."""

from __future__ import annotations

import socket
import subprocess
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection, HTTPException
from http.server import ThreadingHTTPServer
from time import time  # noqa: TID251  The hosts compare a key's expiry with their own clocks.

from tests.support.aws.account.balancer import create_balancer_server
from tests.support.aws.account.cloud import Instance, Principal, Resource, Task, Volume
from tests.support.aws.account.disks import Disks
from tests.support.aws.account.host_image import KEYS_DIR, render_cloud_init, render_first_boot
from tests.support.aws.account.host_network import (
    METADATA_ADDRESS,
    build_metadata,
    list_address_records,
    render_ruleset,
)
from tests.support.aws.account.load_balancing import LoadBalancing
from tests.support.aws.fake_aws import AwsProxy, HttpResponse, MetadataService, serving
from tests.support.lab.lab import Lab
from tests.support.network_isolation import entered
from tests.support.waiting import until

KEY_LIFETIME_S = 60
SHUTDOWN_S = 120  # After this time, a host that is shutting down is powered off.


@dataclass(eq=False)
class Host:
    """The lab host of an instance. `ruleset` and `hosts_file` are what it has last received."""

    instance: Instance
    login: str
    credentials: dict[str, str]
    boot: Future | None = None
    metadata: MetadataService | None = None
    metadata_port: int = 0
    ruleset: str = ""
    hosts_file: str = ""
    is_connected: bool = False
    servers: ExitStack = field(default_factory=ExitStack)


class LabMachines:
    """The implementation of `Machines` with real hosts. Slow steps run in other threads."""

    are_records = False

    def __init__(self, aws: AwsProxy, lab: Lab, balancing: LoadBalancing) -> None:
        self.aws, self.lab, self.balancing, self.cloud = aws, lab, balancing, balancing.cloud
        self.hosts: dict[str, Host] = {}
        self.disks = Disks(lab.folder)
        self._pool = ThreadPoolExecutor(32)
        self._servers = ExitStack()
        self._checks: dict[tuple, Future] = {}
        self._statuses: dict[tuple, int | None] = {}
        self.cloud.spawn(self._follow_account())

    def close(self) -> None:
        self._pool.shutdown()
        for host in self.hosts.values():
            self._power_off(host)
        self._servers.close()
        self.disks.close()

    def _run_in_thread(self, function: Callable, *arguments) -> Task:
        future = self._pool.submit(function, *arguments)
        while not future.done():
            yield
        future.result()

    def start(self, instance: Instance) -> Task:
        key = self.lab.folder / f"{instance.id}.key"
        subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key], check=True)
        public_key = key.with_suffix(".key.pub").read_text()
        with (self.lab.folder / "known_hosts").open("a") as known_hosts:
            known_hosts.write(f"* {public_key}")
        login = self.lab.start_host(render_first_boot(self.aws.url, key.read_text(), public_key))
        instance.address = self.lab.address(login)
        credentials = self.cloud.issue_credentials(Principal(instance.role, instance.id))
        host = self.hosts[instance.id] = Host(instance, login, credentials)
        host.boot = self._pool.submit(self._boot, host)
        yield
        while not host.boot.done():
            yield
        host.boot.result()

    def _boot(self, host: Host) -> None:
        instance, lab = host.instance, self.lab
        until(f"{instance.id} has booted", lambda: lab.run(host.login, "true").returncode == 0)
        self._start_endpoints(host)
        with self.cloud.lock:
            if instance.state != "pending":
                return
            host.is_connected, instance.state = True, "running"
            self._synchronize()
        script = render_cloud_init(instance.hostname, instance.settings.get("UserData", ""))
        lab.run_checked(host.login, "sh -e", script.encode())
        instance.agent_online_at = self.cloud.now() + self.cloud.agent_delay_s

    def _start_endpoints(self, host: Host) -> None:
        """Serve the AWS API and the instance's metadata on the host's own loopback interface."""
        with entered(self.lab.get_namespace(host.login)):
            argv = ["ip", "address", "add", f"{METADATA_ADDRESS}/32", "dev", "lo"]
            subprocess.run(argv, check=True)
            proxy = self.aws.server
            api = ThreadingHTTPServer(proxy.server_address, proxy.RequestHandlerClass)
            host.metadata = MetadataService()
            host.metadata.server.server_close()
            handler = host.metadata.server.RequestHandlerClass
            metadata = ThreadingHTTPServer((METADATA_ADDRESS, 0), handler)
        host.metadata_port = metadata.server_port
        for server in (api, metadata):
            host.servers.enter_context(serving(server))

    def _follow_account(self) -> Task:
        while True:
            self._synchronize()
            yield from self.cloud.sleep(0.1)

    def _synchronize(self) -> None:
        """Bring the metadata, the DNS records and the firewall of each host up to date."""
        records = list_address_records(self.cloud)
        for host in self.hosts.values():
            if not host.is_connected or host.instance.state != "running":
                continue
            host.metadata.values |= build_metadata(self.cloud, host.instance, host.credentials)
            ruleset = render_ruleset(self.cloud, host.instance, host.metadata_port)
            if ruleset != host.ruleset:
                self.lab.run_nft(host.login, ruleset)
                host.ruleset = ruleset
            names = records | {host.instance.hostname: host.instance.address}
            hosts_file = "".join(f"{address} {name} # vpc\n" for name, address in names.items())
            if hosts_file != host.hosts_file:
                path = self.lab.get_root(host.login) / "etc/hosts"
                lines = path.read_text().splitlines(keepends=True)
                path.write_text("".join(row for row in lines if "# vpc" not in row) + hosts_file)
                host.hosts_file = hosts_file

    def stop(self, instance: Instance, *, is_abrupt: bool) -> Task:
        host = self.hosts[instance.id]
        while not host.boot.done():
            yield
        if not is_abrupt:
            yield from self._run_in_thread(self.lab.run, host.login, "systemctl poweroff")
            deadline = self.cloud.now() + SHUTDOWN_S
            while self.lab.is_running(host.login) and self.cloud.now() < deadline:
                yield
        yield from self._run_in_thread(self._power_off, host)

    def _power_off(self, host: Host) -> None:
        host.is_connected = False
        with suppress(KeyError):  # The host is already off.
            self.lab.power_off(host.login)
        host.servers.close()

    def attach(self, volume: Volume) -> None:
        self.disks.attach(volume, self.lab.get_root(self.hosts[volume.instance.id].login))

    def resize(self, volume: Volume) -> None:
        self.disks.resize(volume)

    def release(self, volume: Volume) -> None:
        self.disks.release(volume.id)

    def push_key(self, instance: Instance, user: str, key: str) -> None:
        directory = self.lab.get_root(self.hosts[instance.id].login) / KEYS_DIR.removeprefix("/")
        with (directory / user).open("a") as keys:
            keys.write(f"{int(time()) + KEY_LIFETIME_S} {key}\n")
        (directory / user).chmod(0o644)

    def connect_locally(self, instance: Instance, port: int) -> socket.socket:
        """Connect to a port from within an instance, as the Session Manager agent does."""
        if instance.state != "running":
            raise ConnectionRefusedError
        with entered(self.lab.get_namespace(self.hosts[instance.id].login)):
            connection = socket.create_connection(("127.0.0.1", port))
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    def send(
        self, instance, port, method, path, headers, body, timeout_s=60
    ) -> HttpResponse | None:
        """Make a request from the lab's router, and return None if there is no response."""
        client = HTTPConnection(instance.address, port, timeout_s)
        with entered(self.lab.network), closing(client):
            try:
                client.request(method, path, body or None, headers)
                response = client.getresponse()
                return response.status, dict(response.getheaders()), response.read()
            except OSError, HTTPException:
                return None

    def check_health(self, instance: Instance, port: int, path: str) -> int | None:
        key = (instance.id, port, path)
        if key in self._checks and self._checks[key].done():
            response = self._checks.pop(key).result()
            self._statuses[key] = response[0] if response else None
        if key not in self._checks:
            headers = {"User-Agent": "ELB-HealthChecker/2.0"}
            arguments = (instance, port, "GET", path, headers, b"", 5)
            self._checks[key] = self._pool.submit(self.send, *arguments)
        return self._statuses.get(key)

    def open_balancer(self, balancer: Resource) -> str:
        server = create_balancer_server(self.balancing, balancer, self.send)
        self._servers.enter_context(serving(server))
        return f"127.0.0.1:{server.server_port}"
