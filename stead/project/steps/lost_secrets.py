"""Name the secrets that a lost host knows, and replace the database passwords among them."""

from __future__ import annotations

from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.postgresql_variant import POSTGRESQL
from stead.files import variables
from stead.hosts import departure_rules
from stead.project.agent_protocol.operations import GetDatabasePassword, ReplaceDatabasePassword
from stead.project.hosts import Host, Hosts
from stead.project.steps import settings
from stead.project.steps.backing_services import DATABASE_URL_KEY, format_database_url
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.secrets import webhook


def find_generated_passwords(hosts: Hosts, host: Host) -> dict[str, str]:
    """Return the kind of server for each key of the application that has a generated password."""
    kinds = {f"{kind}.password": kind for kind in BACKING_SERVICES}
    names = _read_secret_names(hosts, host)
    if DATABASE_URL_KEY in names and _has_generated_url(hosts):
        kinds[DATABASE_URL_KEY] = POSTGRESQL
    # `stead set` stores a value under another name than its key.
    return {key: kind for key, kind in kinds.items() if names.get(key) == key}


def _has_generated_url(hosts: Hosts) -> bool:
    project, host = hosts.project, hosts.data_host
    host_id, _, address = hosts.project_record.database.partition(" ")
    if not project.database or host_id != host.id:
        return bool(project.database)  # A new data host gets a new URL.
    url = format_database_url(host.call(GetDatabasePassword(project.service)), address)
    return bool(settings.find_unchanged_secrets(host, project.group, {DATABASE_URL_KEY: url}))


def _read_secret_names(hosts: Hosts, host: Host) -> dict[str, str]:
    config = settings.read_applied_config(host, hosts.project.group)
    return variables.map_keys_to_secret_names(config)


def list_known_secrets(hosts: Hosts, host_id: str) -> tuple[set[str], set[str]]:
    """Return the names of a lost host's secrets that will be replaced, and of the others."""
    record = hosts.project_record
    host = next((host for host in hosts.connected if host.id in record.hosts), None)
    if host is None:
        return set(), set()  # The project continues in a new ring.
    replaced = find_generated_passwords(hosts, host).keys()
    kept = _read_secret_names(hosts, host).keys() - replaced
    shared = {PROXY_GROUP: departure_rules.TLS_KEYS, webhook.SECRETS_GROUP: departure_rules.WEBHOOK}
    member_id = record.hosts[host_id].member_id
    for group, name in shared.items():
        if any(secret.is_readable_by(member_id) for secret in host.list_secrets(group).values()):
            kept.add(name)
    if host_id in (record.backup_host, record.copy_host):
        kept.add(departure_rules.BACKUP_KEYS)
    return (
        {key.removeprefix("env.") for key in replaced},
        {key.removeprefix("env.") for key in kept},
    )


def replace_passwords(hosts: Hosts) -> None:
    """Give the servers and the application new passwords, which only connected hosts can read."""
    host = hosts.data_host
    for kind in sorted(set(find_generated_passwords(hosts, host).values())):
        host.say(f"replacing the password of {BACKING_SERVICES[kind].title}")
        request = ReplaceDatabasePassword(
            service=hosts.project.service,
            kind=kind,
            readers=[other.member_id for other in hosts.connected],
            by=hosts.user_name,
            wait_s=settings.compute_rollout_timeout_s(hosts),
        )
        host.call(request)
