"""PostgreSQL on real supervisors in a fake Auto Scaling group, with a client of the primary.

Each host has its own fake metadata service and API on the loopback interface of its namespace.
"""

import subprocess
import threading
from contextlib import ExitStack, contextmanager, suppress
from http.server import ThreadingHTTPServer
from itertools import pairwise
from pathlib import Path

import psycopg

from supervisor.base import clock
from tests.support.aws.account.standalone import ScalingGroup
from tests.support.aws.fake_aws import AwsProxy, MetadataService, query_error, serving
from tests.support.network_isolation import entered
from tests.support.plans.cluster import Lab
from tests.support.plans.cluster_clients import PostgreSQL

HOST_COUNT = 9  # The last one has the client.
INTERVAL_S = 0.05


class ScalingCluster(Lab):
    """`writes` has the time, the number and the server of each acknowledged write."""

    def __init__(self, base, stack, archives=None):
        super().__init__(PostgreSQL, base, stack, host_count=HOST_COUNT, archives=archives)
        self.api, self.metadata, self.writes = AwsProxy(0), {}, []
        stack.callback(self.api.server.server_close)
        self.scaling = ScalingGroup(self.api, heartbeat_s=300)
        self.api.rules.append(lambda _: query_error("AccessDenied", status=403))

    def list_peers(self, number):
        return list(self.hosts)

    def boot(self, number):
        if number not in self.metadata:
            self._launch_instance(number)
        environ = {
            "AWS_ENDPOINT_URL": self.api.url,
            "AWS_EC2_METADATA_SERVICE_ENDPOINT": self.metadata[number].url,
            "AWS_REGION": "eu-west-1",
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "test",
            "no_proxy": "*",
        }
        super().boot(number, "--auto-scaling", "--no-mdns", env=environ)

    def _launch_instance(self, number):
        with entered(Path("/run/netns", self.network.space(number))):
            server = self.api.server
            api = ThreadingHTTPServer(server.server_address, server.RequestHandlerClass)
            self.metadata[number] = MetadataService()
        for server in (api, self.metadata[number].server):
            self.stack.enter_context(serving(server))
        address = self.network.address(number)
        self.scaling.launch(f"i-{number}", self.metadata[number], address=address)

    def configure(self, *electors, is_synchronous):
        asynchronous = (PostgreSQL.settings[0], "settings.synchronous_standby_names=")
        settings = PostgreSQL.settings if is_synchronous else asynchronous
        passwords = (f"{key}={self.password}" for key in PostgreSQL.secrets)
        self.run("config", "apply", self.group, *settings, *passwords)
        self.run("lease", "electorate", self.group, *electors)

    def move_volume(self, old, new):
        """Give the service directories of a host that is off to one that has yet to start."""
        self.root(new).path.mkdir()
        (self.root(old).path / "svc").rename(self.root(new).path / "svc")

    def terminate(self, *numbers):
        for number in numbers:
            self.scaling.terminate(f"i-{number}", self.metadata[number])

    def await_termination(self, *numbers):
        for number in numbers:
            state = f"i-{number}", "Terminating:Proceed"
            self.until("the hook is completed", lambda: state in self.scaling.states.items())  # noqa: B023
        for number in numbers:
            self.crash(number)

    def write(self, number):
        """Do nothing, because one client writes to all hosts."""

    def run_client(self):
        with entered(Path("/run/netns", self.network.space(HOST_COUNT - 1))):
            while not self.is_over.wait(INTERVAL_S):
                hosts = ",".join(map(self.network.address, list(self.hosts)))
                url = (
                    f"postgresql://postgres:{self.password}@{hosts}?target_session_attrs=read-write"
                )
                options = {"autocommit": True, "connect_timeout": 2, "tcp_user_timeout": 2000}
                # Otherwise, a commit would wait forever for a host that was lost meanwhile.
                options |= {"keepalives_idle": 1, "keepalives_interval": 1}
                with suppress(psycopg.Error), psycopg.connect(url, **options) as connection:
                    self._write_until_failure(connection)

    def _write_until_failure(self, connection):
        while not self.is_over.wait(INTERVAL_S):
            number = next(self.numbers)
            connection.execute(f"INSERT INTO numbers VALUES ({number})")
            self.acknowledged.append(number)
            self.writes.append((clock.now(), number, connection.info.host))

    def measure_pause(self, since):
        """Return the longest time without a write. Call this after `wait_for_writes`."""
        times = [since, *(at for at, _, _ in self.writes if at > since)]
        return max(later - earlier for earlier, later in pairwise(times))


@contextmanager
def mount_volume(image, directory):
    directory.mkdir(parents=True)
    subprocess.run(["mkfs.ext4", "-q", image, "1G"], check=True)
    subprocess.run(["mount", "-o", "loop", image, directory], check=True)
    try:
        (directory / "lost+found").rmdir()
        yield directory
    finally:
        subprocess.run(["umount", "--lazy", directory], check=True)


@contextmanager
def start_scaling_cluster(base, count, *, is_synchronous):
    """Start `count` members, of which the first three are the electors."""
    with ExitStack() as stack:
        lab = ScalingCluster(base, stack)
        try:
            for number in range(count):
                lab.add_host(number)
            lab.configure("h0", "h1", "h2", is_synchronous=is_synchronous)
            for number in lab.hosts:
                lab.load(number)
            lab.until_all("are healthy", lab.is_healthy)
            first = lab.find_leader()
            lab.until("the client has logged in", lambda: lab.call_client(first, "prepare") is None)
            lab.writers.append(threading.Thread(target=lab.run_client, daemon=True))
            lab.writers[-1].start()
            lab.verify()
            yield lab
        finally:
            lab.is_over.set()
            for number in list(lab.hosts):
                lab.crash(number)
            for writer in lab.writers:
                writer.join()
