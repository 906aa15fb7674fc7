"""Forward the client's requests to the local supervisor."""

from stead.agent.channel import Channel
from stead.hosts.operations import Forward, OfferSigning
from steadlib.wire import encode
from supervisor.client.clients import delegate_signing
from supervisor.client.local_supervisor import exchange


def forward(request: Forward, channel: Channel) -> object:
    """Forward a request to the supervisor without decoding it.

    This allows both the client and the supervisor to be newer than the agent.
    """

    def send_part(part: object) -> None:
        if request.with_parts:
            channel.write(encode({"part": part}))

    fields = {"command": request.command, **request.fields}
    return exchange(fields, channel.say, request.starts_s, send_part)


def accept_signing(request: OfferSigning, channel: Channel) -> None:
    delegate_signing(channel.request_signature)


OPERATIONS = (forward, accept_signing)
