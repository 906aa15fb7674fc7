"""Handle `stead pipeline show`, which lists a package's services on all hosts.

The general rules in table.py apply.
"""

from __future__ import annotations

from hart.ident import Ident
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.features.pipeline.core import pipeline
from supervisor.features.pipeline.messages import ListRunningReleases, RunningReleases


@handler()
async def list_running(
    host: Host, request: ListRunningReleases, _: ProgressCallback
) -> RunningReleases:
    return RunningReleases(
        rows=pipeline.list_running_releases(
            host.census, Ident.parse(request.package), clock.format_timestamp
        )
    )
