"""Read which collation library a release of PostgreSQL uses, without installing the release.

The library decides the order of text in indexes, so data that was written with another one needs a
reindex. A package records its library in COLLATION_FILE. The *trial* depots verify the download
with the keys of the fleet file, which this host does not trust yet.
"""

from __future__ import annotations

from hart.ident import Ident
from hart.runtime import database_data
from hart.runtime.database_data import COLLATION_FILE, HEADER_SIZE, UNRECORDED_COLLATION
from steadlib.files import is_absent
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.fleet.group_validation import open_trial_depots
from supervisor.fleet.planning_messages import ReadCollation


@handler()
async def read_collation(host: Host, request: ReadCollation, _: ProgressCallback) -> str:
    release = Ident.parse_full(request.release)
    if (installed := host.installed_packages.find(release)) is not None:
        if is_absent(installed.path / COLLATION_FILE):
            return UNRECORDED_COLLATION
        return database_data.read_collation(installed.path)
    with open_trial_depots(host, request) as (depots, keys, scratch):
        url = request.depot_url or None
        content = await depots.fetch_file(url, release, COLLATION_FILE, keys, scratch)
    if content is None:
        return UNRECORDED_COLLATION
    return content[:HEADER_SIZE].decode("latin-1").strip()
