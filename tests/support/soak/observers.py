"""What the soak test sees without asking Stead: a client's writes, and the database servers."""

import threading
from contextlib import closing, contextmanager, suppress
from http.client import HTTPConnection, HTTPException
from itertools import count

import psycopg

from supervisor.base import clock
from tests.support.network_isolation import entered
from tests.support.plans.three_tier import WRITE_INTERVAL_S, Write
from tests.support.soak.commits import API_HEADER, PROXY_HEADER, Edition

PASSWORD = "soak"
PROXY_PORT = 8080
WRITERS = 2
CONNECT_TIMEOUT_S = 1
RESPONSE_TIMEOUT_S = 10
LEADER_INTERVAL_S = 0.5


class UnreachableError(OSError):
    """A host has not accepted the connection, so it cannot have seen the request."""


class Observers:
    """`hosts` is the list of the fleet's hosts, which its owner keeps up to date."""

    def __init__(self, lab, hosts):
        self._lab, self._hosts, self._numbers = lab, hosts, count()
        self._is_over = threading.Event()
        self.writes = []
        self.rival_leaders = []  # The times at which there were several primaries, and their hosts.

    @contextmanager
    def running(self):
        tasks = [self._watch_leaders, *[self._keep_writing] * WRITERS]
        threads = [threading.Thread(target=task) for task in tasks]
        for thread in threads:
            thread.start()
        try:
            yield
        finally:
            self._is_over.set()
            for thread in threads:
                thread.join()

    def write_to(self, host):
        """Store the next number through one host, and return the edition that has served it."""
        number, began_at = next(self._numbers), clock.wall()
        try:
            edition = self._put(host, number)
        except UnreachableError:
            raise
        except (OSError, HTTPException) as error:
            self.writes.append(Write(number, began_at, clock.wall(), f"{host}: {error!r}"))
            raise
        self.writes.append(Write(number, began_at, clock.wall(), ""))
        return edition

    def _put(self, host, number):
        proxy = HTTPConnection(self._lab.address(host), PROXY_PORT, timeout=CONNECT_TIMEOUT_S)
        with entered(self._lab.network), closing(proxy):
            try:
                proxy.connect()
            except OSError as error:
                raise UnreachableError(host, error) from error
            proxy.sock.settimeout(RESPONSE_TIMEOUT_S)
            proxy.request("PUT", f"/orders/{number}")
            response = proxy.getresponse()
        if response.status >= 300:
            raise HTTPException(response.status)
        return Edition(int(response.headers[API_HEADER]), int(response.headers[PROXY_HEADER]))

    def _keep_writing(self):
        for turn in count():
            if self._is_over.wait(WRITE_INTERVAL_S):
                return
            hosts = list(self._hosts)
            first = turn % len(hosts)
            self._write_once(hosts[first:] + hosts[:first])

    def _write_once(self, hosts):
        """Use the first host that accepts a connection, as a load balancer would."""
        began_at = clock.wall()
        for host in hosts:
            try:
                self.write_to(host)
            except UnreachableError:
                continue
            except OSError, HTTPException:
                pass  # `write_to` has recorded it.
            return
        self.writes.append(Write(next(self._numbers), began_at, clock.wall(), "no host accepts"))

    def query(self, host, statement):
        """Run a statement on a host's own server, which also works during a partition."""
        url = f"postgresql://shop:{PASSWORD}@127.0.0.1/shop?connect_timeout=2"
        with entered(self._lab.get_namespace(host)), psycopg.connect(url) as connection:
            return [row[0] for row in connection.execute(statement)]

    def is_primary(self, host):
        with suppress(KeyError, OSError, psycopg.Error):  # The host or its server may be down.
            return self.query(host, "SELECT pg_is_in_recovery()") == [False]
        return False

    def list_primaries(self):
        return list(filter(self.is_primary, list(self._hosts)))

    def _watch_leaders(self):
        while not self._is_over.wait(LEADER_INTERVAL_S):
            primaries = self.list_primaries()
            # The servers are asked in turn, so the leader may have changed in between.
            if len(primaries) > 1 and self.is_primary(primaries[0]):
                self.rival_leaders.append((clock.wall(), primaries))
