"""DESCRIBE ME."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any

from hart.root import Root
from steadlib.messages import from_plain, to_plain
from supervisor.base import clock
from supervisor.cluster.certificates.core.order_messages import OrderEvent, OrderRequest
from tests.support.supervisor.simulated_supervisor import Simulated

NAME, TOKEN = "www.example.com", "abcdefghijklmnopqrstuvwxyz"
DAY = 86_400.0


class Authority:
    """What it says to the next orders. `found`: what the web server had when it was asked to
    look.
    """

    def __init__(self, root: Root) -> None:
        self.data = root.path / "svc" / "web" / "data"
        self.errors: list[Mapping[str, str] | None] = []
        self.orders: list[Mapping[str, Any]] = []
        self.found, self.hangs, self.late_s = "", False, 0.0
        self.term_s = 90 * DAY
        self.polls: list[str] = []
        self.renew_at = 0.0

    @asynccontextmanager
    async def begin(self, request: OrderRequest, _: Mapping[str, str]) -> AsyncIterator[Authority]:
        self._said, order = 0, to_plain(request)
        if request.renewal_of:
            self.polls.append(order["renewal_of"])
            self._says: Sequence[Mapping[str, Any]] = [
                {"renewal": {"at": self.renew_at, "retry_s": 0}}
            ]
            yield self
            return
        self.orders.append(order)
        begins = clock.wall()
        stored = {
            "chain": f"chain {len(self.orders)}",
            "key": "private",
            "begins": begins,
            "ends": begins + self.term_s,
            "issuer": "Test",
        }
        account = (
            []
            if "uri" in order["account"]
            else [{"account": {"key": "account key", "uri": "https://ca/1"}}]
        )
        error = self.errors.pop(0) if self.errors else None
        result: Mapping[str, Any] = {"error": error} if error else {"certificate": stored}
        self._says = [*account, {"answers": {TOKEN: "answer"}}, result]
        yield self

    async def next(self) -> OrderEvent:
        if self.hangs:
            await asyncio.sleep(DAY)
        await asyncio.sleep(self.late_s)
        self._said += 1
        return from_plain(self._says[self._said - 1], OrderEvent, thing="event")

    async def confirm_challenges(self) -> None:
        self.found = (self.data / "challenges" / TOKEN).read_text()


def typed(host: Simulated, *words: str, code: int = 0) -> str:
    done = host.stead("certificate", *words)
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout + done.stderr


WRONG = {"type": "dns", "detail": "NXDOMAIN", "step": "check", "retry_after": "", "date": ""}
