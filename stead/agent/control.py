"""Send the agent's requests, and forward the client's, to the local supervisor."""

import time
from collections.abc import Mapping

from stead.agent.channel import Channel
from stead.hosts.operations import Forward, OfferSigning
from steadlib.errors import UnavailableError
from steadlib.messages import to_plain
from steadlib.wire import encode
from supervisor.base.control import client
from supervisor.base.control.messages import Request
from supervisor.base.control.not_running import add_diagnosis
from supervisor.base.control.signed import send_signed
from supervisor.cli.options import get_login_name
from supervisor.client.clients import delegate_signing, sign_locally
from supervisor.client.local_root import ROOT


def forward(request: Forward, channel: Channel) -> object:
    """Forward a request to the supervisor without decoding it.

    This allows both the client and the supervisor to be newer than the agent.
    """

    def send_part(part: object) -> None:
        if request.with_parts:
            channel.write(encode({"part": part}))

    fields = {"command": request.command, **request.fields}
    return exchange(fields, channel.say, request.starts_s, send_part)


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


def accept_signing(request: OfferSigning, channel: Channel) -> None:
    delegate_signing(channel.request_signature)


OPERATIONS = (forward, accept_signing)
