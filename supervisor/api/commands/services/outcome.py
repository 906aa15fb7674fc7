"""Wait for the outcome of changes that a command has made with earlier requests.

`stead apply` cannot wait after each step, because a configuration or a service may depend on a
later step.
"""

from __future__ import annotations

from math import ceil

from supervisor.api.commands.configuration.config_wait import wait_for_stored_config
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.services.svc_wait import StartWatch, is_joining
from supervisor.api.host import Host
from supervisor.api.waiter import wait_for_all
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.model.messages.service import AwaitOutcome
from supervisor.model.spec.spec import ServiceGroup


@handler(quotes_services=True)
async def await_outcome(host: Host, request: AwaitOutcome, say: ProgressCallback) -> None:
    deadline = clock.now() + request.wait_s
    watches = [
        StartWatch(host, name, period_s=request.period_s, is_loaded=name in request.loaded)
        for name in request.services
    ]
    joining = {
        str(service.spec.service_group) for service in host.services.values() if is_joining(service)
    }
    # Configurations come first, because their rollback explains the failure of a service.
    await wait_for_all(
        wait_for_stored_config(host, ServiceGroup.parse(group), version, request.wait_s, say)
        for group, version in request.configs.items()
        if group not in joining or (version and host.census.serving_members(group))
    )
    remaining_s = max(1, ceil(deadline - clock.now()))
    await wait_for_all(watch.wait(remaining_s, say) for watch in watches)
