"""A fake certificate authority (CA) that replaces the ACME client in simulated supervisors."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any

from hart.root import Root
from steadlib.messages import from_plain, to_plain
from supervisor.base import clock
from supervisor.certificates.core.order_messages import OrderEvent, OrderRequest
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor

NAME, TOKEN = "www.example.com", "abcdefghijklmnopqrstuvwxyz"
DAY = 86_400.0


class FakeAuthority:
    """A CA that records orders and issues placeholder certificates.

    Each order takes its outcome from `errors`, and succeeds if that list is empty. `hangs` and
    `late_s` delay its events. `term_s` is the certificate lifetime, and `polls` records the
    requests for renewal information.
    """

    def __init__(self, root: Root) -> None:
        self.data = root.path / "svc" / "web" / "data"
        self.errors: list[Mapping[str, str] | None] = []
        self.orders: list[Mapping[str, Any]] = []
        self.served_challenge, self.hangs, self.late_s = "", False, 0.0
        self.term_s = 90 * DAY
        self.polls: list[str] = []
        self.renew_at = 0.0

    @asynccontextmanager
    async def begin(
        self, request: OrderRequest, _: Mapping[str, str]
    ) -> AsyncIterator[FakeAuthority]:
        self._events_sent, order = 0, to_plain(request)
        if request.renewal_of:
            self.polls.append(order["renewal_of"])
            self._events: Sequence[Mapping[str, Any]] = [
                {"renewal": {"at": self.renew_at, "retry_s": 0}}
            ]
            yield self
            return
        self.orders.append(order)
        begins = clock.wall()
        certificate = {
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
        result: Mapping[str, Any] = {"error": error} if error else {"certificate": certificate}
        self._events = [*account, {"answers": {TOKEN: "answer"}}, result]
        yield self

    async def next(self) -> OrderEvent:
        if self.hangs:
            await asyncio.sleep(DAY)
        await asyncio.sleep(self.late_s)
        self._events_sent += 1
        return from_plain(self._events[self._events_sent - 1], OrderEvent, thing="event")

    async def confirm_challenges(self) -> None:
        """Record the challenge response that the web server would serve at this moment."""
        self.served_challenge = (self.data / "challenges" / TOKEN).read_text()


def run_certificate_cli(host: SimulatedSupervisor, *args: str, code: int = 0) -> str:
    """Run `stead certificate`, check its exit code, and return its output."""
    result = host.stead("certificate", *args)
    assert result.returncode == code, result.stdout + result.stderr
    return result.stdout + result.stderr


DNS_ERROR = {"type": "dns", "detail": "NXDOMAIN", "step": "check", "retry_after": "", "date": ""}
