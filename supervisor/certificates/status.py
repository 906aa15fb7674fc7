"""Report certificate status for `certificate list`, `doctor`, `status` and incidents."""

from __future__ import annotations

import base64
import hashlib
import shlex
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Final

from steadlib.errors import ConflictError, DeniedError, InputError, NotFoundError, SteadError
from supervisor.base import clock
from supervisor.certificates import account, restriction
from supervisor.certificates.core import documents
from supervisor.certificates.core.schedule import CertificateRequest, Stage
from supervisor.certificates.messages import CertificateRow
from supervisor.gossip.keys.identity import member_id
from supervisor.model.groups.web_routes import list_certifiable_domains
from supervisor.model.secrets import sealed
from supervisor.model.secrets.restrictions import get_allowed_readers

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

DAY_S: Final = 86_400.0
# How many days before expiry to warn about an operator-supplied certificate. Obtaining a new one
# can take a week.
UPLOADED_WARNING_DAYS: Final = 14.0


def groups_with_certificates(host: HostPort) -> list[str]:
    # The key of a request has the form group/GROUP/certificate/DOMAIN.
    split_keys = (key.split("/") for key in host.records.keys("group/"))
    return sorted({parts[1] for parts in split_keys if parts[2] == "certificate"})


def build_certificate_rows(
    host: HostPort, group: str, names: Sequence[str]
) -> Iterator[CertificateRow]:
    """Yield a status row for each of the group's domains in `names`.

    A row shows one state and one next step. If several conditions apply, a later check overrides
    an earlier one.
    """
    service_domains = list_certifiable_domains(host.census)
    trust_error = find_trust_error(host, group)
    for name in names:
        request = get_request(host, group, name)
        problem = request.problem if request.stage is Stage.FAILED else None
        state = _describe_stage(host, group, name, request)
        if request.is_for_service_domain and name not in service_domains:
            state = "will not be renewed: no service uses this domain"
        next_step = problem.next_step if problem is not None else ""
        is_excluded = restriction.is_excluded(host, group, name)
        if trust_error is not None and not request.is_uploaded and not is_excluded:
            state = f"cannot be renewed by this host: {trust_error}"
            next_step = trust_error.next
        conflict = find_secret_conflict(host, group, name)
        if conflict is not None:
            state = f"cannot be renewed: {conflict}"
            next_step = conflict.next
        denied_hosts = list_hosts_without_access(host, group, documents.secret_name(name))
        if denied_hosts:
            state += f"; {', '.join(denied_hosts)} cannot read it"
            next_step = format_add_readers_command(group, denied_hosts)
        # A request with an expiry date has had a certificate issued, so its secret must exist.
        is_missing = bool(request.expires_at) and not is_certificate_stored(host, group, name)
        if is_missing and request.stage is Stage.DONE:
            state = "is missing from the ring"
            next_step = shlex.join(["stead", "certificate", "renew", group, name])
        warning = describe_warning(request, clock.wall())
        if not warning:
            if denied_hosts:
                warning = f"cannot be read by {', '.join(denied_hosts)}"
            elif conflict or is_missing:
                warning = state
        if not warning and is_restriction_broken(host, group, name):
            warning = "is also encrypted for hosts outside its restriction"
            state += f"; {warning}"
            next_step = format_restrict_command(group, name)
        if restriction.is_served_elsewhere(host, group, name):
            state += "; restricted to other hosts"
            warning = ""  # The certificate's own hosts report its problems.
        yield CertificateRow(
            group=group,
            name=name,
            expires=clock.format_date(request.expires_at) if request.expires_at else None,
            issuer=request.issuer,
            state=state,
            next_step=next_step,
            warning=warning,
            is_uploaded=request.is_uploaded,
            in_use=not request.is_for_service_domain or name in service_domains,
            missing=is_missing,
            authority=request.ca_directory or None,
            fingerprint=read_fingerprint(host, group, name),
            stage=str(request.stage),
        )


def is_restriction_broken(host: HostPort, group: str, name: str) -> bool:
    """Return whether an excluded host can read a certificate."""
    key = documents.secret_name(name)
    if (allowed := get_allowed_readers(host.records, group, key)) is None:
        return False
    try:
        secret = sealed.get_stored_secret(host.records, group, key)
    except InputError:
        return False
    return secret is not None and not allowed.issuperset(secret.readers)


def format_restrict_command(group: str, name: str) -> str:
    return shlex.join(["stead", "certificate", "hosts", group, name, "--for", "HOST,HOST"])


def _describe_stage(host: HostPort, group: str, name: str, request: CertificateRequest) -> str:
    match request.stage:
        case Stage.WANTED:
            return explain_waiting(host, group, name)
        case Stage.ASKING:
            return f"being requested by {request.hostname}"
        case Stage.FAILED:
            reason = request.problem.reason if request.problem else "failed"
            return f"{reason}; {describe_next_attempt(request)}"
        case Stage.DONE:
            if request.is_uploaded:
                return "uploaded by an operator"
            return describe_renewal(host, group, name, request)


def is_certificate_stored(host: HostPort, group: str, name: str) -> bool:
    record = host.records.get(sealed.record_key(group, documents.secret_name(name)))
    return record is not None and record.body is not None


def read_fingerprint(host: HostPort, group: str, name: str) -> str | None:
    """Return the SHA-256 of the stored certificate, or None if this host cannot read it."""
    try:
        text = sealed.read(
            host.records, host.ring.identity.key, f"{group}/{documents.secret_name(name)}"
        )
        # The first certificate's Base64 text follows "-----BEGIN CERTIFICATE-----".
        leaf = documents.parse_stored_certificate(text).chain.split("-----")[2]
        return hashlib.sha256(base64.b64decode(leaf)).hexdigest()
    except SteadError, IndexError, ValueError:
        return None


def find_secret_conflict(host: HostPort, group: str, name: str) -> ConflictError | None:
    """Return an error if an unrelated secret occupies this certificate's secret name.

    Hosts never overwrite such a secret, because a configuration may use it.
    """
    key = documents.secret_name(name)
    try:
        text = sealed.read(host.records, host.ring.identity.key, f"{group}/{key}")
    except SteadError:  # The secret does not exist, or this host cannot read it.
        return None
    try:
        documents.parse_stored_certificate(text)
    except InputError:
        forget_command = f"stead config secret-readers {group} --forget {key}"
        return ConflictError(
            f"secret {key} of {group}",
            "contains a value that is not a certificate",
            next=forget_command,
        )
    return None


def find_trust_error(host: HostPort, group: str) -> DeniedError | None:
    """Return the error that explains why this host distrusts the group's account, if any."""
    try:
        account.load_trusted_account(host, group)
    except DeniedError as error:
        return error
    except SteadError:  # The error is already in the journal.
        return None
    return None


def describe_renewal(host: HostPort, group: str, name: str, request: CertificateRequest) -> str:
    """Describe whether the certificate is being renewed on time.

    Renewal is due when a third of the lifetime remains, and overdue when a sixth remains.
    """
    remaining_s = request.expires_at - clock.wall()
    if not is_overdue(request, clock.wall()):
        return "renews automatically"
    state = "is overdue for renewal" if remaining_s > 0 else "has expired"
    return f"{state}: {explain_waiting(host, group, name)}"


def is_overdue(request: CertificateRequest, wall_s: float) -> bool:
    if not request.expires_at:
        return False
    lifetime_s = request.expires_at - request.changed_at
    return request.expires_at - wall_s <= lifetime_s / 6


def explain_waiting(host: HostPort, group: str, name: str) -> str:
    """Explain why no host has ordered the certificate yet."""
    if documents.read_authority(host.records.get(documents.authority_key(group))) is None:
        return (
            f"no certificate authority is configured: stead certificate authority {group} "
            "letsencrypt --agree-tos"
        )
    if not (members := host.census.reachable_members(group)):
        return f"no host runs {group}, so no host can request the certificate"
    denied_hosts = list_hosts_without_access(host, group, documents.ACCOUNT_SECRET)
    if len(denied_hosts) == len(members):
        return (
            "no host in the group can read the CA account: "
            f"{format_add_readers_command(group, denied_hosts)}"
        )
    allowed = restriction.get_allowed_hosts(host, group, name)
    if allowed is not None and allowed.isdisjoint(member.sys.member_id for member in members):
        return (
            f"none of the hosts to which it is restricted runs {group}: "
            f"{format_restrict_command(group, name)}"
        )
    return "the request is queued"


def list_hosts_without_access(host: HostPort, group: str, key: str) -> list[str]:
    """Return the names of the group's hosts that should be able to decrypt a secret but cannot."""
    try:
        secret = sealed.get_stored_secret(host.records, group, key)
    except InputError:
        return []
    if secret is None:
        return []
    readers = {reader_id.hex() for reader_id in secret.get_reader_ids()}
    allowed = get_allowed_readers(host.records, group, key)
    allowed_ids = None if allowed is None else {member_id(reader).hex() for reader in allowed}
    return sorted(
        member.sys.hostname
        for member in host.census.reachable_members(group)
        if member.sys.member_id not in readers
        and (allowed_ids is None or member.sys.member_id in allowed_ids)
    )


def format_add_readers_command(group: str, hosts: Sequence[str]) -> str:
    options = "".join(f" --add {host}" for host in hosts)
    return f"stead config secret-readers {group}{options}, on a host that can read it"


def describe_warning(request: CertificateRequest, wall_s: float) -> str:
    """Return the warning for `stead doctor`, or an empty string if there is none.

    A certificate that is being renewed on time causes no warning.
    """
    days = (request.expires_at - wall_s) / DAY_S
    if request.expires_at and days < 0:
        return f"expired on {clock.format_date(request.expires_at)}"
    if request.is_uploaded and days < UPLOADED_WARNING_DAYS:
        return (
            f"expires on {clock.format_date(request.expires_at)} and is not renewed automatically"
        )
    if request.problem is not None:  # The problem stays set during the next attempt.
        if request.expires_at:
            validity = f"expires on {clock.format_date(request.expires_at)}"
        else:
            validity = "has not been issued"
        return f"{validity}, and the last request failed: {request.problem.reason}"
    if not request.is_uploaded and is_overdue(request, wall_s):
        return f"expires on {clock.format_date(request.expires_at)} and is overdue for renewal"
    return ""


def get_request(host: HostPort, group: str, name: str) -> CertificateRequest:
    request = documents.read_request(host.records.get(documents.request_key(group, name)))
    if request is None:
        raise NotFoundError(
            f"certificate for {name}",
            f"does not exist in {group}",
            next=f"stead certificate list {group}",
        )
    return request


def describe_next_attempt(request: CertificateRequest) -> str:
    return (
        f"next attempt after {clock.format_timestamp(request.changed_at + request.retry_delay_s)}"
    )
