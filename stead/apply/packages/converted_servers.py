"""Find the database servers that a fleet has taken over from a project, and their plans.

Such a server has an `ident` and no `plan`, so nothing builds a patched release for it.
"""

from __future__ import annotations

from collections.abc import Iterator

from builder.plan.accepted_version import parse_version
from builder.runtimes.included.outdated import list_extensions
from hart.ident import Ident
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.database_data import get_major_version
from hart.runtime.postgresql_variant import POSTGRESQL, Variant
from hart.toml import loads
from stead.files.fleet_file import FleetFile
from stead.files.plan_source import INCLUDED_PLANS, SHIPPED_DIR
from stead.hosts.replies import IncludedPackage
from stead.plan.ring_state import RingState
from steadlib.files import read_text
from steadlib.limits import TOML_MAX


def list_servers(fleet: FleetFile, state: RingState) -> Iterator[tuple[str, Ident]]:
    """Yield the name and the release of each one. A project calls its Redis `PROJECT-redis`."""
    for name, service in fleet.services.items():
        running = state.get_group(service.spec.service_group).release
        if name in fleet.plans or not running:
            continue
        release = Ident.parse(running)
        is_server = release.name in BACKING_SERVICES and name.endswith(f"-{release.name}")
        if is_server and release.origin == fleet.origin and release.satisfies(service.spec.ident):
            yield name, release


def choose_plan(package: IncludedPackage) -> str:
    """Return the plan that continues a server, or "" if Stead ships only an older version."""
    release = Ident.parse(package.ident)
    if release.name == POSTGRESQL:
        version = int(get_major_version(release))
        return Variant(version, list_extensions(package.conda_files)).plan_name
    if release.name in INCLUDED_PLANS:
        return release.name
    path = SHIPPED_DIR / release.name / "plan.toml"
    shipped = loads(read_text(path, limit=TOML_MAX), thing=str(path))["package"]["version"]
    return release.name if parse_version(shipped) >= parse_version(str(release.version)) else ""
