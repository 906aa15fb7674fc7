"""Start and talk to the order subprocess (acme_order.py or internal_order.py)."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import sys
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from typing import Final

from steadlib.about import advise_extra
from steadlib.errors import UnavailableError, UsageError
from steadlib.messages import from_plain, to_plain
from supervisor.certificates.core.documents import INTERNAL_CA
from supervisor.certificates.core.order_messages import OrderEvent, OrderRequest

LINE_MAX: Final = 1 << 20  # In bytes. A certificate chain is a few KiB.
# The timeout for a whole order. It is shorter than CLAIM_S in core/schedule.py.
ORDER_TIMEOUT_S: Final = 540.0
IMPORT_ERROR_MARKER: Final = b"No module named"


class OrderProcess:
    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process

    async def next(self) -> OrderEvent:
        """Return the next event, or raise UnavailableError if the process has exited."""
        assert self._process.stdout is not None
        line = await self._process.stdout.readline()
        if line:
            return from_plain(json.loads(line), OrderEvent, thing="the reply of the order process")
        assert self._process.stderr is not None
        stderr = await self._process.stderr.read()
        if IMPORT_ERROR_MARKER in stderr:
            raise UsageError(
                "certificates",
                "the required library is not installed",
                next=advise_extra("certificates"),
            )
        last_line = stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise UnavailableError(
            "certificates",
            f"the certificate order process exited: {last_line or await self._process.wait()}",
        )

    async def confirm_challenges(self) -> None:
        """Tell the process that all hosts are serving the challenge responses."""
        assert self._process.stdin is not None
        self._process.stdin.write(b"\n")
        await self._process.stdin.drain()


@asynccontextmanager
async def begin_order(
    order: OrderRequest, environ: Mapping[str, str]
) -> AsyncIterator[OrderProcess]:
    """Start an order subprocess and kill it when the context exits.

    Raise UnavailableError if the order times out.
    """
    module = "internal_order" if order.directory == INTERNAL_CA else "acme_order"
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        "-P",
        "-m",
        f"supervisor.certificates.{module}",
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
        limit=LINE_MAX,
        env=dict(environ),
        process_group=0,
    )
    try:
        async with asyncio.timeout(ORDER_TIMEOUT_S):
            assert process.stdin is not None
            process.stdin.write(json.dumps(to_plain(order)).encode() + b"\n")
            yield OrderProcess(process)
    except TimeoutError:
        raise UnavailableError(
            "certificates", f"the CA did not complete the order within {ORDER_TIMEOUT_S:g} s"
        ) from None
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        await process.wait()
