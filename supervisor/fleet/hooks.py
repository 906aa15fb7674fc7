"""Create the components with which a supervisor follows the fleet's declaration.

The *declaration* is the fleet file as the ring stores it. The supervisor runs each component:

    Convergers       load and unload the services of this host's roles, for each owner
    DepotToken       shares the token for the depot that Stead runs
    DataKeeper       guards, moves and backs up the services' data
    FleetElectors    changes the hosts that elect each group's leader
    ChangeDrivers    start and undo the rollouts for an edit of the file, for each owner
    Publisher        holds the configurations that `stead apply` is about to publish
    ReaderFollower   changes the hosts that can decrypt each secret
    Rebooter         reboots the host for patches during the file's window
"""

from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from steadlib.errors import ConflictError, InputError
from supervisor.api.feature_hooks import FeatureHooks
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.fleet.change_driver import ChangeDrivers
from supervisor.fleet.convergers import Convergers
from supervisor.fleet.core.backup_rules import get_reading_service, is_key_group
from supervisor.fleet.core.depot_access import list_member_ports
from supervisor.fleet.core.document import read_document
from supervisor.fleet.core.owner_lookup import find_declaration
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.data.keeper import DataKeeper
from supervisor.fleet.depot_token import DepotToken
from supervisor.fleet.electors import FleetElectors
from supervisor.fleet.publisher import Publisher
from supervisor.fleet.rebooter import Rebooter
from supervisor.fleet.secrets.facts import find_stored_name
from supervisor.fleet.secrets.login_rollback_guard import iter_diverging_secrets
from supervisor.fleet.secrets.reader_follower import ReaderFollower
from supervisor.fleet.service_replacements import DeclaredReplacements
from supervisor.fleet.site_restrictions import DeclaredRestrictions


class FleetHooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        convergers = Convergers(host)
        host.lifecycle.use_roles(convergers)
        host.rollouts.use_declared(convergers.declared)
        host.use_replacements(DeclaredReplacements(host, convergers.memories))
        host.use_site_restrictions(DeclaredRestrictions(host))
        host.firewall.reserve_for_members(partial(read_member_ports, host))
        keeper = DataKeeper(host)
        host.use_data_guard(keeper)
        depot_token = DepotToken(host)
        host.depots.use_token_source(depot_token.find)
        yield convergers
        yield depot_token
        yield keeper
        yield FleetElectors(host)
        yield ChangeDrivers(host, convergers.memories)
        yield Publisher()
        yield ReaderFollower(host)
        yield Rebooter(host, convergers.memories.get(FLEET_FILE))

    def check_earlier_config(
        self, host: Host, group: str, present: Mapping[str, Any], earlier: Mapping[str, Any]
    ) -> None:
        declaration = find_declaration(host.records, get_reading_service(group))
        for name in iter_diverging_secrets(declaration, group, present, earlier):
            raise ConflictError(
                f"the configuration of {group}",
                f"would get another login for {name} than the other services have",
                next="to return all of them together: stead rollback",
            )

    def find_rotation_command(self, host: Host, group: str, name: str) -> str:
        declaration = find_declaration(host.records, get_reading_service(group))
        if is_key_group(group) and name == declaration.backups.key_name:
            return "set a new STEAD_BACKUP_KEY and another backup-to, and run stead apply"
        secret = declaration.find_secret_name(group, name)
        return f"stead apply --rotate {secret}" if secret else ""

    def find_secret_version(self, host: Host, group: str, key: str) -> str:
        declaration = find_declaration(host.records, get_reading_service(group))
        return find_stored_name(host, declaration, group, key)


def read_member_ports(host: Host) -> tuple[int, ...] | None:
    """Return the ports that only members may use, or None if the declaration is not known."""
    try:
        content = read_document(host.records, FLEET_FILE).content
    except InputError:
        return None
    if not content.id:  # No file has been applied, or it has not reached this host yet.
        return None
    return list_member_ports(content.declaration, host.sys.member_id)
