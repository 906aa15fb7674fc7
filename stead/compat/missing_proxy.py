"""Operations for clients up to 0.2.0, which expect the reverse proxy on every host.

Such a client cannot install the proxy, and crashes if it needs one that the inventory does not
list. It reveals that it has a domain only by loading the proxy. These handlers therefore list a
placeholder, and answer that request with an error that explains what to do.
"""

from typing import Final

from msgspec.structs import replace

from stead.hosts.agent import control
from stead.hosts.agent.channel import Channel
from stead.hosts.operations import Forward
from stead.project.agent import projects
from stead.project.agent_protocol.operations import GetInventory
from stead.project.agent_protocol.replies import Inventory
from steadlib.errors import ServiceError

PROXY_PACKAGE: Final = "stead/web-server"
PLACEHOLDER: Final = f"{PROXY_PACKAGE}/0/19700101000000"


def get_inventory(request: GetInventory) -> Inventory:
    inventory = projects.get_inventory(request)
    if any(ident.startswith(f"{PROXY_PACKAGE}/") for ident in inventory.installed):
        return inventory
    return replace(inventory, installed=[*inventory.installed, PLACEHOLDER])


def forward(request: Forward, channel: Channel) -> object:
    if (
        request.command == "load"
        and request.fields.get("ident") == PROXY_PACKAGE
        and PLACEHOLDER in get_inventory(GetInventory()).installed
    ):
        # Only this class of error makes the client remove the release from the record.
        raise ServiceError(
            "the reverse proxy",
            "is not installed, and your version of Stead cannot install it on this host",
            next="upgrade Stead on this machine, and run the command again",
        )
    return control.forward(request, channel)


OPERATIONS = (get_inventory, forward)
