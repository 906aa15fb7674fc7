"""Authorize remote commands, and execute them locally or forward them to another member.

An operator needs a token whose role permits the command (see permissions.py). The member that
executes the command always checks the token itself. If the ring has no tokens, all remote commands
are rejected. In a locked ring, most commands need a signature instead (see signed_access.py).

The `on` field selects the target by name, address, ID or ID prefix. An empty value means the local
host. A state-changing command runs at most once per call ID (see calls.py) and is attributed to the
operator.

Any local user can join a ring that has no key. In such a ring, only tokens created by this
supervisor are valid, and tokens are never sent to another member.
"""

from __future__ import annotations

import asyncio
import dataclasses
import re
from asyncio import StreamReader, StreamWriter
from collections.abc import Callable, Coroutine, Mapping
from hashlib import blake2b
from typing import TYPE_CHECKING, Any, Final

from msgspec.structs import replace

from steadlib.errors import ConflictError, DeniedError, FormatError, NotFoundError, SteadError
from steadlib.messages import from_plain, to_plain
from steadlib.wire import encode
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.conversation import RequestHandler
from supervisor.base.control.messages import OperatorRole
from supervisor.base.control.signed import SIGNATURE_FIELD
from supervisor.base.part import HostPart
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.membership.members import RingMember
from supervisor.model.messages.remote import CallOutcome, RemoteCall
from supervisor.ring.keyfiles import get_access_epoch
from supervisor.ring.lock.sessions import Signer, acting_as, build_signature_error
from supervisor.ring.lookup import find_member
from supervisor.ring.remote_commands import operators, permissions, signed_access
from supervisor.ring.remote_commands.calls import JOURNAL_KIND, Call, Calls
from supervisor.ring.remote_commands.member_stream import run_on_member, serve
from supervisor.ring.remote_commands.operators import Operators, OperatorToken
from supervisor.ring.revocations import is_revoked, read_revocations

if TYPE_CHECKING:
    from supervisor.base.journal.writer import Journal
    from supervisor.ring.member import Ring

SHUTDOWN_GRACE_S: Final = 2.0  # The time allowed at shutdown for sending pending responses.


class RemoteControl(HostPart):
    """The component that handles remote commands.

    `execute` executes a command on the local supervisor. `roles` maps each command to the role
    that it requires. `find_group` returns the group of a loaded service, or "".
    """

    name = "commands from elsewhere"

    def __init__(
        self,
        ring: Ring,
        journal: Journal,
        execute: RequestHandler,
        roles: permissions.Roles,
        find_group: Callable[[str], str] = lambda _: "",
    ) -> None:
        self._find_group = find_group
        self._ring, self._execute, self.roles = ring, execute, roles
        self._journal, self._calls = journal, Calls(journal)
        # The tasks that are serving connections from other members.
        self._connection_tasks: set[asyncio.Task[Any]] = set()

    def get_operator(self, token: str) -> OperatorToken:
        """Return the token's operator. Raise DeniedError with status 401 if it is invalid."""
        _, operator = self.authenticate(token)
        return operator

    def is_operator(self, token: str) -> bool:
        """Return whether the token is valid, regardless of its role."""
        try:
            return bool(token and self.get_operator(token))
        except SteadError:
            return False

    def authenticate(self, token: str) -> tuple[str, OperatorToken]:
        """Return the token's ID and operator, or raise DeniedError with status 401."""
        token_id, operator = operators.authenticate(self.get_trusted_tokens(), token, clock.wall())
        if self._ring.records.is_locked and operator.role is OperatorRole.ADMINISTER:
            operator = dataclasses.replace(operator, role=OperatorRole.OPERATE)
        return token_id, operator

    def get_trusted_tokens(self) -> Operators:
        """Return the operator tokens that this host trusts."""
        record = self._ring.records.get(operators.DOCUMENT)
        if record is None:
            return {}
        has_ring_key = self._ring.keyring.primary is not None
        if not has_ring_key and member_id(record.author) != self._ring.members.me.id:
            return {}
        epoch = get_access_epoch(self._ring.records)
        tokens = operators.decode_tokens(record.body)
        revocations = read_revocations(self._ring.records)
        return {
            key: token
            for key, token in tokens.items()
            if epoch in (b"", token.epoch)
            and not is_revoked(revocations, operators.DOCUMENT, key, token.parent_id)
        }

    async def handle_raw_call(
        self, call: Mapping[str, object], on_progress: ProgressCallback
    ) -> Any:
        """Validate a call from the network, and dispatch it."""
        return await self.dispatch(from_plain(call, RemoteCall, thing="call"), on_progress)

    async def dispatch(self, call: RemoteCall, on_progress: ProgressCallback) -> Any:
        """Execute a command locally or on the target member.

        Return its result, or an asynchronous generator if the result is streamed.
        """
        request = dict(call.request)
        operator = None  # Only the target can verify a signature.
        if not self._needs_signature(call):
            operator = self.get_operator(call.token)
            permissions.require_role(operator, request, self.roles)
        member = self._resolve_target(call.on)
        if member is not self._ring.members.me:
            if self._ring.keyring.primary is None:
                cause = (
                    "cannot receive remote commands: the ring has no key, so any local user could "
                    "read the token"
                )
                raise ConflictError(
                    f"host {member.display_name}",
                    cause,
                    next="stead ring key generate NAME, then restart the supervisors",
                )
            forwarded_call = to_plain(replace(call, on=member.id.hex()))
            return await run_on_member(
                member, lambda: self._ring.keyring, forwarded_call, on_progress
            )
        if not re.fullmatch(r"[0-9a-f]{32}", call.id):
            raise FormatError("call", "has no valid ID (32 hexadecimal digits)")
        signer = None
        if operator is None:
            signer, operator = self._verify_signature(request, call.token)
        request.pop(SIGNATURE_FIELD, None)
        return await self._run_locally(operator, signer, call.id, request, on_progress)

    def _needs_signature(self, call: RemoteCall) -> bool:
        if not self._ring.records.is_locked:
            return False
        role = permissions.get_required_role(call.request, self.roles)
        is_for_tokens = signed_access.is_for_tokens(str(call.request.get("command")), role)
        if call.request.get(SIGNATURE_FIELD) or not is_for_tokens:
            return True
        return not (
            self.is_operator(call.token) and self.get_operator(call.token).role.includes(role)
        )

    def _verify_signature(
        self, request: Mapping[str, object], token: str
    ) -> tuple[Signer, OperatorToken]:
        """Return the signer of a request and its rights here, or raise DeniedError."""
        command = str(request["command"])
        signer = self._ring.lock.challenges.redeem(request, self._ring.lock.trust)
        if signer is None:
            if token and not self.is_operator(token):
                cause = "is unknown, revoked or expired, and you have no listed operator's key"
                raise build_signature_error("the operator token", cause)
            raise build_signature_error("the command")
        name, target = signer.operator.name, signer.grant.target
        group = signed_access.find_affected_group(request, self._find_group)
        role = signer.operator.get_role(group)
        needed = permissions.get_required_role(request, self.roles)
        if not role.includes(needed):
            raise DeniedError(
                f"operator {name}",
                f"does not have the role {needed} for {group or 'the whole ring'}",
                next="ask an administrator; stead ring operators lists them",
                status=403,
            )
        # A host that receives a command must not be able to pass it off to another one.
        if not self._is_own_name(target):
            role = OperatorRole.VIEW
            if needed is not role:
                raise DeniedError(
                    f"the command {command!r}",
                    f"is signed for {target[:80]!r}, which is not this host's name in the ring",
                    next=f"stead --on {self._ring.members.me.announcement.name} COMMAND",
                    status=403,
                )
        digest = blake2b(signer.operator.key.encode()).digest()
        return signer, OperatorToken(name=name, role=role, digest=digest, expires_at=0)

    def _is_own_name(self, target: str) -> bool:
        try:
            return bool(target) and find_member(self._ring, target) is self._ring.members.me
        except SteadError:
            return False

    async def _run_locally(
        self,
        operator: OperatorToken,
        signer: Signer | None,
        call_id: str,
        request: dict[str, object],
        on_progress: ProgressCallback,
    ) -> Any:
        """Execute a command on this host in the operator's name, and record it in the journal."""
        request |= {
            "by": operator.name,
            "unprivileged": operator.role is not OperatorRole.ADMINISTER,
        }
        command = str(request["command"])
        subject = str(request.get("name") or request.get("group") or "supervisor").partition("/")[0]
        description = f"{command}, by {operator.name}"
        if permissions.is_read_only(request, self.roles):
            # A read-only command is safe to repeat. It is only recorded if it needs a higher role.
            if permissions.get_required_role(request, self.roles) is not OperatorRole.VIEW:
                self._journal.write(JOURNAL_KIND, subject, f"{description}: with secrets")
            return await self._execute(request, on_progress)
        request_digest = blake2b(encode(request), key=operator.digest, digest_size=32).digest()

        async def execute() -> Any:
            with acting_as(signer):
                return await self._execute(request, on_progress)

        return await self._calls.run_once(
            Call(
                id=call_id, subject=subject, description=description, request_digest=request_digest
            ),
            execute,
        )

    def _resolve_target(self, target: str) -> RingMember:
        return find_member(self._ring, target) if target else self._ring.members.me

    async def read_outcome(self, call_id: str) -> CallOutcome:
        """Return the outcome of a command that ran on this host."""
        return await asyncio.to_thread(self._calls.read_outcome, call_id)

    def serve_member(
        self, first_frame: bytes, reader: StreamReader, writer: StreamWriter
    ) -> Coroutine[None, None, None]:
        """Serve a command forwarded by another member, given the connection's first frame.

        The command must target this host, because commands are never forwarded twice.
        """
        return self._run_tracked(
            serve(
                first_frame, lambda: self._ring.keyring, reader, writer, self._handle_forwarded_call
            )
        )

    async def _run_tracked(self, conversation: Coroutine[None, None, None]) -> None:
        task = asyncio.ensure_future(conversation)
        self._connection_tasks.add(task)
        task.add_done_callback(self._connection_tasks.discard)
        try:
            await task
        finally:
            task.cancel()

    async def close(self) -> None:
        """Wait for pending responses to other members, such as the response to `sup term`."""
        if self._connection_tasks:
            await asyncio.wait(self._connection_tasks, timeout=SHUTDOWN_GRACE_S)

    async def _handle_forwarded_call(
        self, call: Mapping[str, object], on_progress: ProgressCallback
    ) -> Any:
        me = self._ring.members.me
        if call.get("on") != me.id.hex():
            raise NotFoundError(
                f"host {str(call.get('on'))[:40]}",
                f"does not match {me.display_name}, which received the command",
                next="stead ring members",
            )
        return await self.handle_raw_call(call, on_progress)
