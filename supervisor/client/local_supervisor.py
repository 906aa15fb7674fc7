"""Send the requests of an agent or a worker to the supervisor on the same host."""

from __future__ import annotations

import time
from collections.abc import Mapping

from steadlib.errors import UnavailableError
from steadlib.messages import to_plain
from supervisor.base.control import client
from supervisor.base.control.messages import Request
from supervisor.base.control.not_running import add_diagnosis
from supervisor.base.control.signed import send_signed
from supervisor.client.clients import sign_locally
from supervisor.client.local_root import ROOT
from supervisor.client.login_name import get_login_name


def send[Reply](request: Request[Reply], *, starts_s: float = 0) -> Reply:
    """Send a request, waiting up to `starts_s` seconds for the supervisor to start."""
    return request.read_reply(exchange(to_plain(request), client.ignore, starts_s))


def exchange(
    fields: Mapping[str, object],
    say: client.ProgressCallback,
    startup_timeout_s: float,
    on_part: client.PartCallback = client.ignore,
) -> object:
    """Send a raw request and return the reply, retrying while the supervisor is starting."""
    deadline = time.monotonic() + startup_timeout_s
    while True:
        try:
            return send_signed(
                {"by": get_login_name(), **fields},
                lambda signed: client.send_raw(ROOT.control_socket, signed, say, on_part),
                sign_locally,
            )
        except UnavailableError as error:
            if time.monotonic() >= deadline:
                if error.data.get("lost"):
                    raise add_diagnosis(error, ROOT, is_root_explicit=True) from None
                raise error from None
            time.sleep(0.1)
