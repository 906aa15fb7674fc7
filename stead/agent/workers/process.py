"""The entry point of a worker, a child process that runs one operation for a host's agent.

The worker reads one Call from stdin and writes a Response to stdout.
"""

import os
import sys

from hart.archive.workers import keep_freed_memory
from stead.agent.dispatch import Handler, index_handlers, respond
from stead.hosts.protocol import Call, create_unpacker, pack_frame
from steadlib.messages import from_plain


def serve(*handlers: Handler) -> None:
    keep_freed_memory()
    reader = create_unpacker()
    reader.feed(sys.stdin.buffer.read())
    with os.fdopen(os.dup(1), "wb") as output:
        # Redirect stdout to stderr so that anything the operation prints is shown to the user.
        os.dup2(2, 1)
        call = from_plain(next(reader), Call, thing="frame")
        response = respond(call, index_handlers(handlers))
        output.write(pack_frame(response))
