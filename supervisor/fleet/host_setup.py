"""Give this host the origin keys, the users and the depot of the fleet's declaration.

Origin keys verify the signatures of packages, and the depot serves the packages.

- Only a host with a role, which assigns it services, gets them.
- Only the fleet file chooses the host's default depot. A key stays while another owner has it.
- A key that the file has removed is *retained* until all rollouts of that edit have succeeded,
  because a group that returns to its old release may need it. Keys that the file never declared are
  left alone.
- The host also creates the user and the group of each package that it is about to run.
- A key or a user that someone deletes on the host is added again.
- Users are never removed, because they own data.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from hart.image.settings import read_image_settings
from hart.installed.tree import InstalledPackage
from hart.keys.cache import KeyKind, parse_key
from steadlib.files import translate_os_errors
from steadlib.linux.account import HABITAT_USER
from supervisor.api.host import Host
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.declaration_validation import USER_NAME
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.memory_file import Memories, MemoryFile
from supervisor.systemd.host_setup import add_user, has_group, has_user, run_system_command

ACCOUNT_LOCK: Final = threading.Lock()  # useradd fails if another one holds its lock for long.


def provide_account(package: InstalledPackage) -> None:
    """Create a package's user and group unless they exist. An image has its own users."""
    metadata = package.metadata
    user = metadata.svc_user or HABITAT_USER
    group = metadata.svc_group or user
    if user == HABITAT_USER or read_image_settings(metadata) is not None:
        return
    if not (USER_NAME.fullmatch(user) and USER_NAME.fullmatch(group)):
        return  # The start reports the missing user.
    with ACCOUNT_LOCK:
        add_user(user)
        if not has_group(group):
            run_system_command("groupadd", "--system", group)


class HostSetup:
    """The keys, users and depot of this host, which `update` keeps in line with the declaration.

    `memory` is a file on this host that outlasts a restart. It records the keys that came from the
    declaration, which are the only ones to remove, and the depot's URL and CA certificate.
    """

    def __init__(self, host: Host, memory: MemoryFile, memories: Memories) -> None:
        self._host, self._memory, self._memories = host, memory, memories
        self._inputs: object = None  # The inputs of the last setup that has succeeded.
        self._added: tuple[Sequence[str], Sequence[str]] = ((), ())  # Its keys and users.
        if memory.owner == FLEET_FILE:
            host.depots.use_declared(*memory.current.depot)

    async def notice_losses(self) -> bool:
        """Return whether a key or a user has been deleted. If so, the next update adds it again."""
        if not await asyncio.to_thread(self._has_losses, *self._added):
            return False
        self._inputs = None
        return True

    def _has_losses(self, keys: Sequence[str], users: Sequence[str]) -> bool:
        has_keys = all(self._locate_key(text, KeyKind.SIGNING_PUBLIC).exists() for text in keys)
        return not (has_keys and all(map(has_user, users)))

    def _locate_key(self, text: str, kind: KeyKind) -> Path:
        name = parse_key(text.encode(), thing="an origin key").key
        return self._host.depots.keys.path / name.file_name(kind)

    async def update(self, view: FleetView, *, has_role: bool) -> None:
        """Follow the declaration, or raise SteadError."""
        declaration, memory = view.declaration, self._memory
        incomplete = (progress.change for progress in view.changes if not progress.is_complete)
        retained_keys = (key for change in incomplete for key in change.retained_keys)
        keys = tuple(dict.fromkeys((*declaration.origin_keys, *retained_keys)))
        inputs = (view.content.id, keys, has_role)
        if inputs == self._inputs:
            return
        may_add_users = has_role and self._host.can_switch_user
        has_other_role = any(
            other.list_roles(
                self._host.sys.member_id, self._memories.get(other.owner).current.claimed_roles
            )
            for other in view.other_declarations
        )
        provides_accounts = may_add_users or (has_other_role and self._host.can_switch_user)
        self._host.depots.use_account_provider(provide_account if provides_accounts else None)
        if declaration.services:  # A file that was emptied by mistake must not revoke every key.
            removed = [text for text in memory.current.origin_keys if text not in keys]
            shared = self._list_shared_keys()
            await asyncio.to_thread(
                self._remove_keys, [key for key in removed if key not in shared]
            )
            kept = (text for text in memory.current.origin_keys if text in keys)
            memory.save(origin_keys=tuple(kept))
        if has_role:
            # The keys are recorded first, so that they can still be removed after a crash.
            memory.save(origin_keys=tuple(dict.fromkeys((*memory.current.origin_keys, *keys))))
            await asyncio.to_thread(self._add_keys_and_users, keys, declaration)
            if view.owner == FLEET_FILE and (declaration.services or declaration.depot_url):
                # The depot's authority is the CA certificate that verifies its TLS connections.
                memory.save(depot=(declaration.depot_url, declaration.depot_authority))
                self._host.depots.use_declared(*memory.current.depot)
        self._inputs = inputs
        self._added = (keys if has_role else (), declaration.users if may_add_users else ())

    def _list_shared_keys(self) -> set[str]:
        """Return the keys that this host trusts for other owners too."""
        others = (item for item in self._memories if item is not self._memory)
        return {key for other in others for key in other.current.origin_keys}

    def _add_keys_and_users(self, keys: Sequence[str], declaration: Declaration) -> None:
        for text in keys:
            self._host.depots.keys.store(parse_key(text.encode(), thing="an origin key"))
        if self._host.can_switch_user:
            for user in declaration.users:
                with ACCOUNT_LOCK:
                    add_user(user)

    def _remove_keys(self, texts: Sequence[str]) -> None:
        directory = self._host.depots.keys.path
        for text in texts:
            if self._locate_key(text, KeyKind.SIGNING_SECRET).exists():
                continue  # This host signs packages with the key, so the file does not own it.
            with translate_os_errors(directory):
                self._locate_key(text, KeyKind.SIGNING_PUBLIC).unlink(missing_ok=True)
