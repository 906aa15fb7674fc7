"""Switch the reverse proxy to the certificate authority (CA) that the declaration names.

`stead apply` only stages a new CA (see certificates/staging.py). The change of the same edit
*retains* the old CA like a removed service, so the hosts switch once that change is complete, and
a failed change has nothing to undo.

The switch is *pending* while the ring has the CA that the staged one replaces. The hosts delete a
staged CA that is in force, can never be put in force, or is not declared.

For example, the file changes `certificates`. The command *stages* the new CA by storing its account
as a secret under a new `version`, which nothing uses yet. Once all rollouts of that edit, its
*change*, have succeeded, one host that can decrypt both accounts puts the new CA *in force*. A
*finding* tells the waiting command why that has not happened yet.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Final

from steadlib.errors import DeniedError, InputError, TrustError
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.certificates import staging
from supervisor.certificates.core import documents
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.document import Document, build_empty_document
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.messages import APPLY_AGAIN
from supervisor.fleet.secrets.write_turns import Turns
from supervisor.gossip.keys.identity import member_id
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.secrets import sealed

# A command publishes the revision within minutes of staging a CA, unless it has died.
UNDECLARED_KEPT_S: Final = 3600.0
SUBJECT: Final = "the new certificate authority"


def is_switch_pending(host: Host, declaration: Declaration) -> bool:
    if (staged := declaration.staged_authority) is None:
        return False
    present = documents.read_authority(host.records.get(documents.authority_key(PROXY_GROUP)))
    return present is not None and present.id == staged.replaces


def examine_switch(view: FleetView) -> Iterator[Finding]:
    """Yield the finding for a pending switch, unless a failed change explains it."""
    host, staged = view.host, view.declaration.staged_authority
    if staged is None or not is_switch_pending(host, view.declaration):
        return
    if retaining := view.list_changes_retaining_authority():
        if not any(progress.has_failed for progress in retaining):
            yield Finding(Kind.QUEUED, "is waiting for the services to change", SUBJECT)
    elif (secret := _find_account(host, documents.name_staged_secret(staged.version))) is None:
        yield Finding(Kind.BLOCKED, "is no longer staged", SUBJECT, APPLY_AGAIN)
    elif not _list_switchers(view, secret):
        text = "is waiting for a host of the reverse proxy that can read its account"
        yield Finding(Kind.BLOCKED, text, SUBJECT, f"start such a host, or {APPLY_AGAIN}")
    else:
        yield Finding(Kind.PENDING, "is being put in force", SUBJECT)


def _find_account(host: Host, name: str) -> sealed.SealedSecret | None:
    try:
        return sealed.get_stored_secret(host.records, PROXY_GROUP, name)
    except InputError:
        return None


def _list_switchers(view: FleetView, staged_account: sealed.SealedSecret) -> set[str]:
    """Return the hosts that can switch, for which they must also read the present account."""
    present = _find_account(view.host, documents.ACCOUNT_SECRET)
    return _list_writers(view, present.readers.keys() & staged_account.readers if present else ())


def _list_writers(view: FleetView, readers: Collection[sealed.PublicKey]) -> set[str]:
    """Return the reachable readers that may write the proxy's certificates."""
    permitted = (key for key in readers if view.host.records.may_run(key, PROXY_GROUP))
    reachable = {peer.member_id for peer in view.hosts if peer.is_reachable}
    return reachable.intersection(member_id(key).hex() for key in permitted)


def _find_staging_document(published: Sequence[Document], version: int) -> Document:
    """Return the document of the owner that has staged a version, or else any."""
    for document in published:
        staged = document.content.declaration.staged_authority
        if staged is not None and staged.version == version:
            return document
    return published[0] if published else build_empty_document(FLEET_FILE)


class AuthoritySwitcher:
    """One host's part in the switch, and in the deletion of staged CAs."""

    def __init__(self, host: Host) -> None:
        self._host, self._turns = host, Turns(host)

    async def step(self, published: Sequence[Document]) -> bool:
        """Do what is due in this host's turn, and return whether to check again soon."""
        self._turns.begin_check()
        is_waiting = False
        for version, secrets in staging.list_versions(self._host, PROXY_GROUP).items():
            view = FleetView(self._host, _find_staging_document(published, version))
            staged = view.declaration.staged_authority
            staged_account = secrets.get(documents.name_staged_secret(version))
            if staged is not None and version == staged.version and staged_account is not None:
                is_waiting |= await self._follow(view, version, staged_account)
            elif _is_abandoned(secrets):
                readers = {key for secret in secrets.values() for key in secret.readers}
                is_waiting |= await self._discard(view, version, _list_writers(view, readers))
        return is_waiting

    async def _follow(
        self, view: FleetView, version: int, staged_account: sealed.SealedSecret
    ) -> bool:
        host, writers = self._host, _list_switchers(view, staged_account)
        if host.sys.member_id not in writers:
            return False
        try:
            switch = staging.load(host, PROXY_GROUP, version)
        except (DeniedError, TrustError, InputError) as error:
            return await self._discard(view, version, writers, f": {error}")
        is_pending = is_switch_pending(host, view.declaration)
        if is_pending and view.list_changes_retaining_authority():
            return False
        if not (is_pending or staging.is_in_force(host, PROXY_GROUP, switch.replacement.authority)):
            return await self._discard(view, version, writers, ": the CA was changed by hand")
        # The turns begin again with the switch, so that its author has time for the rest.
        subject = f"switch to {version}" if is_pending else f"finish {version}"
        if self._turns.is_own_turn(subject, writers, view.document):
            await staging.put_in_force(host, PROXY_GROUP, switch)
            await staging.discard(host, PROXY_GROUP, version)
        return True

    async def _discard(
        self, view: FleetView, version: int, writers: Collection[str], cause: str = ""
    ) -> bool:
        host = self._host
        if host.sys.member_id not in writers:
            return False
        if self._turns.is_own_turn(f"discard {version}", writers, view.document):
            await staging.discard(host, PROXY_GROUP, version)
            message = f"deleted an unused staged certificate authority{cause}"
            host.journal.write("certificate", PROXY_GROUP, message)
        return True


def _is_abandoned(secrets: Mapping[str, sealed.SealedSecret]) -> bool:
    return all(abs(clock.wall() - secret.at) > UNDECLARED_KEPT_S for secret in secrets.values())
