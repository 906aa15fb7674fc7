"""Keep a converger for each owner, and tell the rest of the supervisor about this host's roles.

An *owner* is the fleet file, or a project's environment. A host *claims* roles with `--role` or an
EC2 tag. Those are roles of the fleet file, because a project lists all of its hosts.
"""

from __future__ import annotations

from collections.abc import Sequence

from steadlib.errors import InputError, SteadError
from supervisor.api.host import Host
from supervisor.fleet.converger import Converger, drop_retired_hosts
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.declaration_validation import SUBJECT
from supervisor.fleet.core.document import read_document
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.memory_file import Memories
from supervisor.fleet.owner_parts import OwnerParts
from supervisor.fleet.spec_switching import DeclaredServices
from supervisor.model.role_names import validate_role


class Convergers(OwnerParts[Converger]):
    name = "fleet"

    def __init__(self, host: Host) -> None:
        self.memories = memories = Memories(host)
        self.declared = declared = DeclaredServices(host, memories)
        super().__init__(host, lambda owner: Converger(host, owner, memories, declared))
        drop_retired_hosts(host, memories)

    def claim_roles(self, roles: Sequence[str]) -> None:
        """Claim the roles in an instance's tag, unless `--role` is set."""
        for role in roles:
            validate_role(role)
        if roles and not self._host.settings.roles:
            self.get(FLEET_FILE).claim_roles(tuple(sorted(set(roles))))

    @property
    def has_volume(self) -> bool:
        return self._read_declaration().count_volumes(self.get(FLEET_FILE).claimed_roles) > 0

    def count_volumes(self, service: str) -> int:
        declaration = self._read_declaration()
        declared = declaration.services.get(service)
        return declaration.count_volumes(declared.roles) if declared is not None else 0

    def _read_declaration(self) -> Declaration:
        try:
            return read_document(self._host.records, FLEET_FILE).content.declaration
        except InputError:
            return Declaration()

    def get_launch_conditions(self) -> dict[str, bool]:
        """Return what a new cloud instance needs before it enters service, and if it has it.

        For example, `{SUBJECT: True, "web": False}` means that the host follows the declaration,
        but has yet to load `web`. The caller adds that each loaded service must be serving.
        """
        host, report = self._host, self.get(FLEET_FILE).report
        if not self.get(FLEET_FILE).claimed_roles and not report.services:
            return {}
        if report.problem or host.sync.waiting_reason or not host.sync.is_initial_sync_complete:
            return {SUBJECT: False}
        try:
            content = read_document(host.records, FLEET_FILE).content
        except SteadError:
            return {SUBJECT: False}
        if not content.id:
            # Nothing was applied yet. If the ring has snapshots and still no declaration, it is
            # new, and the host may enter service without services to await the first apply.
            is_new_ring = host.settings.ring_snapshot and not host.ring.is_alone
            return {"a ring without a declaration": True} if is_new_ring else {}
        declaration = content.declaration
        roles = declaration.list_roles(host.sys.member_id, self.get(FLEET_FILE).claimed_roles)
        services = declaration.list_services(roles)
        if not services and declaration.roles.keys().isdisjoint(roles):
            # The file has nothing for this host's roles. A stack creates a new role before the
            # apply that declares it, and may wait until its hosts are in service.
            is_new_role = host.settings.role_key and not host.ring.is_alone
            return {"a role without services": True} if is_new_role else {}
        missing = {name: False for name in services if name not in host.services}
        return {SUBJECT: report.revision_id == content.id, **missing}
