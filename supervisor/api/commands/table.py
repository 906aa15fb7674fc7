"""Dispatch requests to their handlers and derive the required role of each command.

These rules apply to all commands:

- A command is either carried out or rejected before it changes anything.
- The response is sent when the result is known. If `wait_s` is 0, it is sent as soon as the request
  is stored durably.
- The desired state is always written first, either to a service's spec file or to one of the
  documents that its group shares across hosts.
- Request fields are validated in this module, because they come from another process.
"""

from __future__ import annotations

import pkgutil
from collections.abc import AsyncGenerator, Mapping
from contextlib import ExitStack
from importlib import import_module
from types import ModuleType
from typing import Any

from steadlib.errors import ErrorCode, NotFoundError, one_of
from steadlib.messages import from_plain, to_plain
from supervisor.api.commands import name_suggestions
from supervisor.api.commands.handlers import HANDLERS, Handler, find_handler
from supervisor.api.feature_hooks import HOOKS
from supervisor.api.host import Host
from supervisor.api.permits import granting_permits
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.messages import OperatorRole
from supervisor.model.lock.grants import LOCAL_TARGET
from supervisor.model.lock.scopes import get_scope
from supervisor.ring.lock.sessions import acting_as, build_signature_error


def import_handlers(package: ModuleType) -> None:
    """Import a package's modules, whose `@handler` decorators fill HANDLERS."""
    for module in pkgutil.walk_packages(getattr(package, "__path__", ()), f"{package.__name__}."):
        import_module(module.name)


def find_required_role(command: str) -> OperatorRole | None:
    """Return the role that an operator needs for a command, if it declares one.

    A command can have several handlers, such as the status of one group and of all groups. They all
    require the same role.
    """
    variants = HANDLERS.get(command)
    return variants[0].request_type.required_role if variants else None


def list_required_roles() -> dict[str, OperatorRole]:
    return {name: role for name in HANDLERS if (role := find_required_role(name))}


async def dispatch_request(host: Host, fields: Mapping[str, object], say: ProgressCallback) -> Any:
    """Validate and execute a request, returning plain values or an async stream."""
    fields = {name: value for name, value in fields.items() if value is not None}
    name = str(fields.get("command"))
    handler = find_handler(fields)
    if handler is None:
        raise NotFoundError(
            f"command {name!r}",
            "is not supported by this supervisor",
            next="upgrade Stead on this host",
            error_code=ErrorCode.UNKNOWN_COMMAND,
        )
    # RemoteControl has already verified a remote request, which it marks with `unprivileged`.
    if host.records.is_locked and "unprivileged" not in fields and get_scope(fields):
        signer = host.ring.lock.challenges.redeem(fields, host.ring.lock.trust)
        if signer is not None and signer.grant.target != LOCAL_TARGET:
            raise build_signature_error(f"the command {name!r}", "is signed for another host")
        if signer is not None:
            fields["by"] = signer.operator.name
        with acting_as(signer):
            return await run_command(handler, host, fields, say)
    return await run_command(handler, host, fields, say)


async def run_command(
    handler: Handler, host: Host, fields: Mapping[str, object], say: ProgressCallback
) -> Any:
    name = str(fields.get("command"))
    is_read_only = find_required_role(name) is OperatorRole.VIEW
    try:
        with ExitStack() as recorders:
            for feature in () if is_read_only else HOOKS:
                recorders.enter_context(feature.record_command(host, fields))
            async with granting_permits(host, say):
                return await run_handler(handler, host, fields, say)
    except NotFoundError as error:
        raise name_suggestions.add_suggestion(host, fields, error) from None
    except BaseExceptionGroup as group:  # Several tasks of the same command failed.
        raise one_of(group) from group


async def run_handler(
    handler: Handler, host: Host, fields: Mapping[str, object], say: ProgressCallback
) -> Any:
    request = from_plain(fields, handler.request_type, thing="request")

    async def run(say: ProgressCallback) -> Any:
        reply = await handler.function(host, request, say)
        return reply if isinstance(reply, AsyncGenerator) else to_plain(reply)

    # Text from services has placeholders for configuration values. A privileged caller, which is
    # an administrator or the supervisor's owner, receives the real values.
    if handler.has_redacted_text and request.is_privileged:
        reply = await host.journal.redactor.run_unredacted(run, say)
    else:
        reply = await run(say)
    if handler.allows_empty_group:  # The command succeeds even if the group name is misspelled.
        warning = name_suggestions.describe_empty_group(host, str(fields.get("group", "")))
        if warning:
            say(warning)
    return reply
