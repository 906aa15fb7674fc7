"""List what a deployment reads from each host before and after its rollout.

A query that is missing here only costs another round trip.
"""

from __future__ import annotations

from collections.abc import Iterator

from hart.runtime.backing_services import BACKING_SERVICES
from stead.hosts.backup_schedule import BACKUPS_DISABLED
from stead.hosts.fleet_operations import ListDataFiles
from stead.hosts.operations import GetBuild, ReadFile
from stead.plan.tls_key_rules import list_certificate_names
from stead.project.agent_protocol import operations
from stead.project.agent_protocol.database_operations import GetDatabaseUsage
from stead.project.hosts import Host, Hosts, Query
from supervisor.certificates.messages import ChangeCertificateHosts, ListCertificates
from supervisor.features.doctor.capabilities.messages import GetCapabilities
from supervisor.features.private_network.rules import STATUS_FILE
from supervisor.features.projects.messages import CheckProject
from supervisor.model.messages.config import ChangeSecretReaders
from supervisor.model.messages.deploy import GetRollout
from supervisor.model.messages.host_file import GetHostState
from supervisor.model.messages.lock import GetLock
from supervisor.model.messages.ring import GetRingStatus, ListMembers
from supervisor.model.messages.service_status import GetStatus
from supervisor.model.messages.supervisor import GetSupervisorStatus
from supervisor.model.private_network import NETWORK_GROUP, NETWORK_SERVICE
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.secrets.webhook import SECRETS_GROUP
from supervisor.model.verdict import is_serving

PROXY_GROUP = f"{WEB_SERVER}.default"


def iter_before_rollout(hosts: Hosts, host: Host, release: str = "") -> Iterator[Query]:
    """Yield the queries for planning. Pass the new `release` once it is installed."""
    project = hosts.project
    yield from _iter_common(hosts, host)
    yield operations.GetInventory()
    yield ListDataFiles(project.service)
    yield _list_secrets(SECRETS_GROUP)
    if release:
        yield operations.DescribePackage(release)
        if (row := host.services.get(project.service)) and row.release:
            yield operations.DescribePackage(row.release)
            yield GetStatus(name=project.service, overlap=True)
    else:
        yield from (operations.ReadRecord(project.service), operations.ListClaims())
        yield from (
            GetBuild(),
            GetSupervisorStatus(),
            GetRingStatus(),
            ListMembers(),
        )
        yield ReadFile(f"/hab/svc/{NETWORK_SERVICE}/{STATUS_FILE}")
    if _speaks_for_ring(hosts, host):
        yield from (GetLock(), GetHostState(), _list_secrets(PROXY_GROUP))
        if project.domains:
            yield ListCertificates(group=PROXY_GROUP)
        if names := list_certificate_names(project.domains, ()):
            yield ChangeCertificateHosts(group=PROXY_GROUP, names=names)  # This only lists them.


def iter_after_rollout(hosts: Hosts, host: Host, release: str) -> Iterator[Query]:
    project = hosts.project
    yield from _iter_common(hosts, host)
    yield GetCapabilities()
    if project.backup_schedule != BACKUPS_DISABLED:
        yield operations.BackupKey(project.service)
    if project.certificate_authority != "none":
        yield from (
            operations.ProbeCertificate(name) for name in project.domains if "*" not in name
        )
    if _speaks_for_ring(hosts, host):
        yield operations.DescribePackage(release)
        if project.domains:
            yield ListCertificates()


def iter_final_checks(hosts: Hosts, host: Host, release: str) -> Iterator[Query]:
    yield from iter_after_rollout(hosts, host, release)
    yield CheckProject(service=hosts.project.service)
    if host is hosts.data_host:
        yield from list_usage_queries(hosts)


def list_usage_queries(hosts: Hosts) -> list[GetDatabaseUsage]:
    service, rows = hosts.project.service, hosts.data_host.services
    return [
        GetDatabaseUsage(service, kind)
        for kind, server in BACKING_SERVICES.items()
        if server.password_key and (row := rows.get(f"{service}-{kind}")) and is_serving(row)
    ]


def _iter_common(hosts: Hosts, host: Host) -> Iterator[Query]:
    project = hosts.project
    yield GetStatus()
    if _speaks_for_ring(hosts, host):
        database_group = f"{project.service}-postgresql.default"
        groups = (project.group, database_group, PROXY_GROUP, NETWORK_GROUP)
        yield from map(operations.ReadConfig, groups)
        servers = {f"{project.service}-{kind}" for kind in BACKING_SERVICES} & host.services.keys()
        yield from (operations.ReadConfig(f"{name}.default") for name in sorted(servers))
        yield from (GetRollout(group=project.group), _list_secrets(project.group))
        yield operations.GetBackupStatus(project.service)


def _speaks_for_ring(hosts: Hosts, host: Host) -> bool:
    """Return whether the steps ask this host for the state that all hosts share."""
    return host in (hosts.data_host, hosts.configured[0])


def _list_secrets(group: str) -> ChangeSecretReaders:
    return ChangeSecretReaders(group=group, with_restricted=True)
