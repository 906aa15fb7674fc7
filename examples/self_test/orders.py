"""Write numbered orders to the three-tier example, and record which of them it acknowledges."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.client import HTTPException
from itertools import count
from urllib.error import HTTPError
from urllib.request import Request, urlopen

VERSION_HEADER = "X-Version"
REQUEST_TIMEOUT_S = 30  # A healthy fleet responds within a second.
PAUSE_S = 0.2  # The restart of a service takes longer, so an outage cannot go unnoticed.


class OrderClient:
    """A client of the load balancer at `url`."""

    def __init__(self, url: str) -> None:
        self._url, self._numbers = url, count(1)
        self.acknowledged: set[int] = set()
        self.failures: list[str] = []
        self.version = ""  # The version header of the latest acknowledgment.

    def write(self) -> bool:
        """Write the next order, and return whether it was acknowledged."""
        number = next(self._numbers)
        request = Request(f"{self._url}/orders/{number}", method="PUT")  # noqa: S310  it is HTTP
        try:
            with urlopen(request, timeout=REQUEST_TIMEOUT_S) as response:  # noqa: S310
                self.version = response.headers.get(VERSION_HEADER, "")
        except (OSError, HTTPException) as error:
            if isinstance(error, HTTPError):
                error.close()  # It holds the response.
            self.failures.append(str(error))
            return False
        self.acknowledged.add(number)
        return True

    @contextmanager
    def write_continuously(self) -> Iterator[None]:
        """Write orders in another thread during the block."""
        is_over = threading.Event()

        def write_until_over() -> None:
            while not is_over.wait(PAUSE_S):
                self.write()

        thread = threading.Thread(target=write_until_over, daemon=True)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()
