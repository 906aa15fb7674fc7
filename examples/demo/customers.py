"""Place numbered orders, through whichever hosts a load balancer would choose."""

from __future__ import annotations

import itertools
import json
import threading
import time
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

from hosts import LOOPBACK, Host

PAUSE_S = 0.05
TIMEOUT_S = 30.0
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def send(method: str, port: int, path: str) -> Any:
    """Send a request to a port of this machine, and return its JSON response, if it has one."""
    request = urllib.request.Request(f"http://{LOOPBACK}:{port}{path}", method=method)
    with OPENER.open(request, timeout=TIMEOUT_S) as response:
        return json.loads(response.read() or "null")


def list_api_ports(host: Host) -> list[int]:
    """Return the ports of the API's instances that are serving, as a host knows them."""
    members = send("GET", host.gateway_port, "/v1/census")["groups"]["api.default"]["members"]
    return [member["exports"]["port"] for member in members if member["serving"]]


@dataclass
class Tally:
    """The outcome of the orders in one step."""

    stored: int = 0
    failed: int = 0
    last_failure_s: float = 0.0


class Customers:
    """A client that remembers every order that the API has confirmed."""

    def __init__(self) -> None:
        self.confirmed: set[int] = set()
        self._numbers = itertools.count(1)

    @contextmanager
    def ordering(self, host: Host) -> Iterator[Tally]:
        """Keep placing orders during the block. `host` says which instances are serving."""
        tally, is_over = Tally(), threading.Event()

        def place_orders() -> None:
            while not is_over.wait(PAUSE_S):
                self._place_order(host, tally)

        thread = threading.Thread(target=place_orders, daemon=True)
        thread.start()
        try:
            yield tally
        finally:
            is_over.set()
            thread.join()

    def _place_order(self, host: Host, tally: Tally) -> None:
        number = next(self._numbers)
        try:
            ports = list_api_ports(host)
            send("PUT", ports[number % len(ports)], f"/orders/{number}")
        except OSError, ZeroDivisionError:
            tally.failed += 1
            tally.last_failure_s = time.monotonic()
        else:
            tally.stored += 1
            self.confirmed.add(number)
