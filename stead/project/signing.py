"""Sign what a project's hosts must write to a locked ring.

An agent asks for each signature. It could ask for anything, so it gets one only for the request
that the client has sent, or for the project's own groups during an operation that changes them.
"""

from __future__ import annotations

from typing import Any, Final

from stead.hosts.operations import ChooseAuthority, Forward, Lock
from stead.hosts.protocol import Operation, SignatureRequest
from stead.hosts.signing import is_sent_request
from stead.project.agent_protocol import operations
from supervisor.base.control.signed import NO_KEY, Fields
from supervisor.features.projects.services import OUTCOMES_GROUP, list_possible_services
from supervisor.model.lock import scopes
from supervisor.model.lock.grants import LOCAL_TARGET
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.ring.lock.client import sign_request

GROUP_OPERATIONS: Final = (
    operations.StoreSecrets,
    operations.ForgetSecrets,
    operations.ReplaceFiles,
    ChooseAuthority,
)
PROJECT_OPERATIONS: Final = (
    operations.LoadNeeds,
    operations.BeginCutover,
    operations.ExchangeData,
    operations.SettleCutover,
    operations.WithdrawOutcome,
)


def sign_for_agent(
    service: str, operation: Operation[Any], request: SignatureRequest, *, is_restore: bool = False
) -> bytes:
    if not may_sign(service, operation, request.fields, is_restore=is_restore):
        return NO_KEY
    return sign_request(request.challenge, request.fields, target=LOCAL_TARGET)


def may_sign(
    service: str, operation: Operation[Any], fields: Fields, *, is_restore: bool = False
) -> bool:
    """Return whether a request to the supervisor belongs to a running operation.

    Taking a host's lock settles an interrupted restore. Only `stead restore` signs for that,
    because every command locks every host.
    """
    is_settling = is_restore and isinstance(operation, Lock)
    if isinstance(operation, Forward):
        return is_sent_request(operation, fields)
    if isinstance(operation, GROUP_OPERATIONS):
        groups = {operation.group}
    elif is_settling or isinstance(operation, PROJECT_OPERATIONS):
        services = (*list_possible_services(service), WEB_SERVER)
        groups = {OUTCOMES_GROUP, *(f"{name}.default" for name in services)}
    else:
        return False
    keys = (key for key in scopes.get_scope(fields) if key != scopes.DELETIONS)
    return all(scopes.get_key_group(key) in groups for key in keys)
