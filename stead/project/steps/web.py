"""Set up the reverse proxy and its certificates, and verify that the domains respond."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final

from hart.runtime.allowed_hosts import suggest_separator
from stead.hosts.certificates import await_certificate, list_certificates
from stead.hosts.confirmation import confirm_plan
from stead.hosts.host import map_concurrently
from stead.hosts.site_settings import TRUSTED_PROXIES_KEY
from stead.project import site_rules
from stead.project.agent_protocol.operations import (
    DescribePackage,
    GetInventory,
    ProbeCertificate,
    ProbeSite,
)
from stead.project.differences import plan_proxy
from stead.project.endpoints import Endpoint, list_port_endpoints
from stead.project.hosts import Host, Hosts
from stead.project.outside_check import OutsideCheck
from stead.project.steps import authority, settings, tls_keys
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import warn
from steadlib.errors import NotFoundError, ServiceError
from steadlib.polling import poll_until
from supervisor.features.projects.checks import Check
from supervisor.model.groups.web_table import read_string_list
from supervisor.model.reverse_proxy import MAINTENANCE_KEY, PROXY_GROUP, WEB_SERVER, SiteResponse
from supervisor.model.site_access import NO_PASSWORD_YET, PASSWORD_KEY

# How long to wait for a new certificate to reach the reverse proxy on every host.
PROPAGATION_TIMEOUT_S: Final = 30.0
# How long to wait for each reverse proxy to pick up the domain and its certificate.
RESPONSE_TIMEOUT_S: Final = 15.0
PROBE_TIMEOUT_S: Final = 35.0  # The reverse proxy waits up to 30 s for a service.
PAGE_ATTEMPTS: Final = 5  # A home page fails only if this many requests fail.


def set_up_proxy(hosts: Hosts) -> None:
    """Run the newest installed reverse proxy on each host, and configure its certificates."""

    def load(host: Host) -> None:
        row, installed = host.services.get(WEB_SERVER), host.call(GetInventory()).installed
        host.apply(plan_proxy(row, installed, isolate=hosts.is_isolated))

    if hosts.project.domains:
        map_concurrently(hosts.configured, load)
    authority.share_certificates(hosts)
    if hosts.project.domains:
        tls_keys.apply_restrictions(hosts)
        authority.apply_setting(hosts)
        apply_trusted_proxies(hosts)
        changes = site_rules.build_rule_changes(hosts.project, read_rules(hosts))
        confirm_plan(site_rules.describe_lost_protection(changes), yes=hosts.assume_yes)
        change_rules(hosts, changes)
        if read_rules(hosts).get(PASSWORD_KEY) == NO_PASSWORD_YET:
            warn(f"the site has no password yet; next: {hosts.project.format_command('password')}")


def apply_trusted_proxies(hosts: Hosts) -> None:
    """Set the proxies in front, for all projects on these hosts, if the project file names them."""
    if hosts.project.trusted_proxies is None:
        return
    host, networks = hosts.configured[0], list(hosts.project.trusted_proxies)
    if settings.read_applied_config(host, PROXY_GROUP).get(TRUSTED_PROXIES_KEY, []) != networks:
        settings.apply_config(hosts, host, PROXY_GROUP, {TRUSTED_PROXIES_KEY: networks})


def read_rules(hosts: Hosts) -> dict[str, object]:
    """Return the reverse proxy's rules for the project's domains."""
    config = settings.read_applied_config(hosts.configured[0], PROXY_GROUP)
    return dict(config.get("sites", {}).get(hosts.project.service, {}))


def change_rules(hosts: Hosts, changes: Mapping[str, object]) -> None:
    if changes:
        table = {"sites": {hosts.project.service: changes}}
        settings.apply_config(hosts, hosts.configured[0], PROXY_GROUP, table)


def await_domains(hosts: Hosts) -> None:
    """Wait until every host responds for the project's domains."""
    project = hosts.project
    for domain in (name for name in project.domains if "*" not in name):
        uses_tls = project.certificate_authority != "none"
        if uses_tls:
            await_certificate(
                hosts.configured[0],
                domain,
                project.certificate_authority,
                retry_step=f"run {project.format_command('up')}",
                refresh=hosts.snapshots.clear,
            )
            await_served_certificate(hosts, domain)
        # The lambda is called within this iteration, so it can refer to the loop variables.
        map_concurrently(
            hosts.configured if serves_home_page(hosts) else [],
            lambda host: await_response(hosts, host, domain, uses_tls=uses_tls),  # noqa: B023
        )


def list_endpoints(hosts: Hosts, secured: Collection[str]) -> list[Endpoint]:
    """Return the domains, of which `secured` have HTTPS, or else the application's own port."""
    project = hosts.project
    if project.domains:
        return [Endpoint(name, has_tls=name in secured) for name in project.domains]
    for host in hosts.running:
        if release := host.services[project.service].release:
            with suppress(NotFoundError):  # The host may still be installing the release.
                config = settings.read_applied_config(host, project.group)
                return list_port_endpoints(project, host.call(DescribePackage(release)), config)
    return []


def visit_site(hosts: Hosts, endpoints: Sequence[Endpoint], timeout_s: float) -> list[Check]:
    """Visit the project's endpoints from this machine."""
    judges_page = (
        hosts.project.checks_home_page
        and serves_home_page(hosts)
        and not read_rules(hosts).get(MAINTENANCE_KEY)
    )
    return OutsideCheck(hosts, endpoints, judges_page=judges_page, timeout_s=timeout_s).run()


def await_served_certificate(hosts: Hosts, domain: str) -> None:
    """Wait until every host presents the certificate that the cluster stores for a domain."""
    deadline = time.monotonic() + PROPAGATION_TIMEOUT_S
    for _ in poll_until(deadline, 0.3, refresh=hosts.snapshots.clear):
        certificate = list_certificates(hosts.configured[0]).get(domain)
        if not certificate or not (expected := certificate.fingerprint):
            return
        served = map_concurrently(
            hosts.configured, lambda host: host.call(ProbeCertificate(domain))
        )
        stale = [
            host.label
            for host, fingerprint in zip(hosts.configured, served, strict=True)
            if fingerprint != expected
        ]
        if not stale:
            return
    next_step = hosts.project.format_command(f"--on {stale[0]} why {WEB_SERVER}")
    raise ServiceError(
        f"{domain} on {', '.join(stale)}",
        "is not served with its current certificate",
        next=next_step,
    )


def serves_home_page(hosts: Hosts) -> bool:
    """Return whether the application gets the path /, rather than only paths such as /api."""
    config = settings.read_applied_config(hosts.configured[0], hosts.project.group)
    return "/" in (read_string_list(config.get("web", {}), "paths", "web") or ["/"])


def request_home_page(host: Host, domain: str, *, uses_tls: bool) -> SiteResponse:
    return host.call(ProbeSite(domain, uses_tls, PROBE_TIMEOUT_S))


def await_response(hosts: Hosts, host: Host, domain: str, *, uses_tls: bool) -> None:
    """Wait until the application itself responds through a host's proxy, or raise ServiceError."""
    project = hosts.project
    deadline = time.monotonic() + RESPONSE_TIMEOUT_S
    page_errors = 0
    for _ in poll_until(deadline, 0.2):
        response = request_home_page(host, domain, uses_tls=uses_tls)
        error = site_rules.describe_routing_error(project, response)
        next_step = f"{project.format_command('logs')} --web-server"
        if not error:
            if not (error := site_rules.describe_page_error(project, response)):
                return
            page_errors += 1
            next_step = (
                f"{project.format_command('logs')}; or, if this response is intended, set "
                f"check-home-page = false in {PROJECT_FILE}"
            )
        if page_errors == PAGE_ATTEMPTS:
            if response.status == 400:
                config = settings.read_applied_config(host, project.group)
                how = f"with {project.format_command('set')}"
                next_step = suggest_separator(config, project.domains, how) + next_step
            break
    raise ServiceError(f"{domain} on {host.label}", error, next=next_step)
