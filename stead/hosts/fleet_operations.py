"""The operations that a fleet's commands request from the agent that they start on an SSH host.

stead/agent/depot.py implements those that start and fill the depot that Stead runs for the fleet.
stead/agent/teardown.py implements StopHost, which keeps all data, and PurgeHost,
which deletes Stead and its data and returns the paths that remain.
"""

from typing import Final

from msgspec import Struct

from stead.hosts.protocol import Operation
from supervisor.model.storage.project_paths import PROJECTS_DIR

INCOMING_DIR: Final = f"{PROJECTS_DIR}/.incoming-packages"


class DepotAddress(Struct, frozen=True):
    url: str
    authority: str  # The CA's certificate in PEM format.


class DepotAccess(Struct, frozen=True):
    token: str
    authority: str


class StartDepot(Operation[DepotAddress], tag="start_depot"):
    address: str  # The IP address at which the other hosts reach this one.
    origin_keys: tuple[str, ...]


class ReplaceDepotToken(Operation[None], tag="replace_depot_token"):
    """Give the ring's members a new token for downloads, and revoke the former one."""

    url: str


class GrantDepotAccess(Operation[DepotAccess], tag="depot_access"):
    pass


class AddOriginKeys(Operation[None], tag="add_origin_keys"):
    keys: list[str]


class PublishPackages(Operation[None], tag="publish_packages"):
    names: list[str]  # The files in INCOMING_DIR. Dependencies come first.
    keys: list[str]  # The public keys with which they are verified.
    channel: str = ""


class DeleteReleases(Operation[None], tag="delete_releases"):
    releases: list[str]


class StopHost(Operation[None], tag="stop_fleet_host"):
    dry_run: bool = False


class ListPurgedData(Operation[list[str]], tag="list_purged_data"):
    """Return the paths with data that PurgeHost would delete."""


class PurgeHost(Operation[list[str]], tag="purge_fleet_host"):
    pass


class Uninstall(Operation[list[str]], tag="uninstall"):
    """Delete Stead, unless the host has data of any service. Return the paths that prevent it."""


class ListDataFiles(Operation[list[str]], tag="data_files"):
    service: str
