"""The agent operation that lists the owners of this host's ports and its ring's domains.

Ownership is read from what is stored: the groups' configurations, the services' specs and the
projects' records. A service therefore keeps its ports and domains while it is stopped or crashing.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from hart.toml import loads
from stead.project.agent.projects import load_record
from stead.project.agent_protocol.operations import ListClaims
from stead.project.agent_protocol.replies import Claim
from steadlib.errors import SteadError
from supervisor.client.local_root import ROOT
from supervisor.client.local_supervisor import send
from supervisor.features.projects.services import list_project_groups
from supervisor.model.groups.web_table import WEB_KEY, WebTable, has_domains, read_web_table
from supervisor.model.messages.host_file import GetHostState
from supervisor.model.spec.format import read_spec
from supervisor.model.storage.project_paths import PROJECTS_DIR


def list_claims(_: ListClaims) -> list[Claim]:
    state = send(GetHostState())
    configs = {name: loads(config.text or "", thing=name) for name, config in state.config.items()}
    # The package of each group that belongs on this host, or None if only its configuration counts.
    packages: dict[str, Ident | None] = {}
    for path in Path(PROJECTS_DIR).glob("*/record.json"):
        application, *databases = list_project_groups(path.parent.name)
        packages |= dict.fromkeys([application, *databases])
        for deployment in load_record(path.parent.name).deployments[-1:]:
            packages[application] = Ident.parse(deployment.release)
    for name, text in state.services.items():
        spec = read_spec(text, subject=f"service {name}")
        group = str(spec.service_group)
        packages[group] = packages.get(group) or spec.ident
    claims = []
    for group in sorted({*configs, *packages}):
        config = configs.get(group, {})
        port = {**read_defaults(packages[group]), **config}.get("port") if group in packages else 0
        ports = [port] if type(port) is int and port else []
        claim = Claim(group=group, ports=ports)
        if (routes := read_routes(config)) is not None:
            claim.has_only_paths = "/" not in routes.paths
            claim.domains = [] if claim.has_only_paths else list(routes.domains)
        claims.append(claim)
    return claims


def read_defaults(ident: Ident | None) -> Mapping[str, object]:
    package = InstalledTree(ROOT).find(ident) if ident is not None else None
    return loads(package.metadata.default_config, thing=str(ident)) if package else {}


def read_routes(config: Mapping[str, object]) -> WebTable | None:
    with suppress(SteadError):
        if has_domains(config) and isinstance(web := config[WEB_KEY], Mapping):
            return read_web_table(web, WEB_KEY)
    return None


OPERATIONS = (list_claims,)
