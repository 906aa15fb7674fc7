"""The web server on all hosts, its certificates, and the proof that the domains answer."""

from __future__ import annotations

import time
from contextlib import suppress
from typing import Any, Final

from hart.cli.console import say, warn
from hart.errors import ConflictError, ServiceError, UnavailableError
from hart.files import read_text
from hart.limits import TOML_MAX
from supervisor.project.hosts import Host, Hosts, each
from supervisor.project.protocol import FOLDER
from supervisor.project.steps import settings
from supervisor.project.survey import WEB_SERVER

GROUP: Final = f"{WEB_SERVER}.default"
TERMS: Final = "https://letsencrypt.org/repository/"
CERTIFICATE_S: Final = 120.0
ANSWER_S: Final = 15.0  # until each web server has the domain and its certificate


def serve(hosts: Hosts) -> None:
    """Load it where it is missing, and let it be the newest that a host has."""

    def load(host: Host) -> None:
        present = host.services.get(WEB_SERVER)
        newest = max(filter(lambda ident: ident.startswith(f"stead/{WEB_SERVER}/"), host.call("inventory")["installed"]), key=release_of)
        if present is None or (present["ident"] == f"stead/{WEB_SERVER}" and present["release"] != newest):
            host.say("starting the web server")
            host.stead("svc", "load", f"stead/{WEB_SERVER}", "--force", "--wait=120")
        elif present["desired"] == "down":
            host.stead("svc", "start", WEB_SERVER)

    if hosts.project.domains:
        each(hosts.wanted, load)
        settings.share_secrets(hosts, GROUP)
        choose_authority(hosts)


def release_of(ident: str) -> str:
    return ident.rpartition("/")[2]


def choose_authority(hosts: Hosts) -> None:
    """The projects of a ring share it: a new one keeps what is there."""
    project, host = hosts.project, hosts.wanted[0]
    trust = read_text(hosts.folder / project.certificates_trust, limit=TOML_MAX) if project.certificates_trust else ""
    if hosts.record.certificates == project.certificates + trust:
        return
    has_account = "certificate-account" in host.secret_readers(GROUP)
    if project.certificates != "none" and (hosts.record.certificates or not has_account):
        options = ["--agree-tos", *([] if has_account else ["--for", ",".join(hosts.members())])]
        if trust:
            host.call("receive", path=(path := f"{FOLDER}/{project.service}/authority.pem"), source=[trust.encode()])
            options.append(f"--trust={path}")
        terms = f", whose terms you accept: {TERMS}" * project.certificates.startswith("letsencrypt")
        source = "an authority of these hosts, which browsers do not know" if project.certificates == "internal" else project.certificates
        say(f"certificates come from {source}{terms}")
        host.stead("certificate", "authority", GROUP, project.certificates, *options)
    hosts.save(certificates=project.certificates + trust)


def addresses(hosts: Hosts) -> list[str]:
    """The addresses of the project, when each host answers for them."""
    project, found = hosts.project, []
    for domain in (name for name in project.domains if "*" not in name):
        secure = project.certificates != "none"
        if secure:
            await_certificate(hosts, domain)
        each(hosts.wanted, lambda host: await_answer(hosts, host, domain, secure=secure))  # noqa: B023  used at once
        found.append(f"http{'s' * secure}://{domain}")
    return found


def certificates(host: Host) -> dict[str, dict[str, Any]]:
    return {row["name"]: row for row in host.ask("certificate list")["rows"]}


def await_certificate(hosts: Hosts, domain: str) -> None:
    host, deadline, asked = hosts.wanted[0], time.monotonic() + CERTIFICATE_S, False
    while not (row := certificates(host).get(domain, {})).get("ends"):
        if not asked:
            say(f"waiting for the certificate of {domain}")
        has_failed = "next attempt" in row.get("state", "")
        if has_failed and not asked:  # the person may have repaired DNS since
            with suppress(UnavailableError, ConflictError):  # the list has the reason
                host.stead("certificate", "renew", GROUP, domain)
        elif has_failed or time.monotonic() > deadline:
            cause = f"serves by http only, without a certificate: {row.get('state', 'no host has asked for one')}"
            following = f"let DNS lead from {domain} to the hosts, and open their ports 80 and 443; then {hosts.project.command('up')}"
            raise UnavailableError(domain, cause, next=following)
        asked = True
        time.sleep(0.3)


def await_answer(hosts: Hosts, host: Host, domain: str, *, secure: bool) -> None:
    deadline = time.monotonic() + ANSWER_S
    while not (status := host.call("answer", domain=domain, secure=secure)).isdecimal() or status in ("502", "503", "504"):
        if time.monotonic() > deadline:
            raise ServiceError(
                f"{domain} on {host.label}", f"does not answer: {status}", next=f"{hosts.project.command('logs')} --web-server"
            )
        time.sleep(0.2)
    if (status == "400" or status.startswith("5")) and host is hosts.wanted[0]:
        warn(f"the application answers / with {status}; next: {hosts.project.command('logs')}")
