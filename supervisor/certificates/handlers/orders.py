"""Handle the `certificate` commands, which manage certificates for a group's reverse proxies.

- The operator's request is stored in the ring before the response is sent.
- The group's own hosts contact the certificate authority (CA), so this host does not have to be a
  member.
- The response is sent once a certificate has been issued or the reason for the failure is known.
- Private keys are already encrypted when they arrive.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Sequence
from typing import Final

from msgspec import UNSET, structs

from steadlib.errors import ConflictError, NotFoundError, UnavailableError, UsageError
from steadlib.limits import COMMAND_WAIT_S
from supervisor.api.commands.configuration import config_secret
from supervisor.api.commands.configuration.config import format_author
from supervisor.api.commands.deploy_view import resolve_config_group
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.text import coerce_timestamp
from supervisor.certificates import account, staging
from supervisor.certificates.core import documents, schedule
from supervisor.certificates.core.documents import ACCOUNT_SECRET, INTERNAL_CA, Authority
from supervisor.certificates.core.schedule import CertificateRequest, DomainState, Stage
from supervisor.certificates.messages import (
    AuthorityChanged,
    AuthorityRow,
    CertificateList,
    CertificatesRemoved,
    DnsProviderChanged,
    GetRootCertificate,
    ListCertificates,
    OrderCertificates,
    RemoveAuthority,
    RemoveCertificates,
    RenewCertificates,
    RootCertificate,
    SealedRequest,
    SetAuthority,
    SetDnsProvider,
    StageAuthority,
    UploadCertificate,
)
from supervisor.certificates.replacement import (
    Replacement,
    commit,
    obtain_replacement,
    request_renewals,
)
from supervisor.certificates.status import (
    build_certificate_rows,
    describe_next_attempt,
    find_secret_conflict,
    get_request,
    groups_with_certificates,
    is_certificate_stored,
)
from supervisor.model.messages.config import StoreSecret
from supervisor.model.secrets import sealed
from supervisor.model.secrets.restrictions import get_restriction_name
from supervisor.ring.write_retry import retry_on_stale_write

UPLOAD_HINT: Final = "stead certificate add {} {} --chain FILE --key FILE"


def parse_group_and_names(
    host: Host,
    request: OrderCertificates | UploadCertificate | RenewCertificates | RemoveCertificates,
) -> tuple[str, list[str]]:
    """Return the group and domain names of a request, or raise FormatError if invalid."""
    group = str(resolve_config_group(host, request.group))
    names = [documents.normalize_domain_name(name) for name in request.names]
    return group, names


async def put_document(host: Host, key: str, body: bytes | None) -> None:
    """Write a ring document regardless of its current version. A body of None deletes it."""
    await host.ring.put(key, body, expect=None, requested=True)
    host.sync.notify_services_soon()


async def store_certificate_request(
    host: Host, group: str, name: str, previous_request: CertificateRequest | None
) -> None:
    """Store a certificate request in the ring, replacing `previous_request` if there is one.

    Raise ConflictError if another request is stored first.
    """
    key = documents.request_key(group, name)
    record = host.records.get(key)
    body = documents.encode_request(schedule.mark_pending(previous_request, clock.wall()))
    await host.ring.put(
        key, body, expect=record.version.major if record is not None else 0, requested=True
    )
    host.sync.notify_services_soon()


@retry_on_stale_write
async def request_if_missing(host: Host, group: str, name: str) -> None:
    if name not in documents.list_requests(host.records, group):
        await store_certificate_request(host, group, name, previous_request=None)


@retry_on_stale_write
async def request_renewal(host: Host, group: str, name: str) -> None:
    previous = require_renewable(host, group, name)
    if previous.stage is not Stage.ASKING:  # Otherwise a host is already contacting the CA.
        await store_certificate_request(host, group, name, previous)


def require_renewable(host: Host, group: str, name: str) -> CertificateRequest:
    """Return the current request for a certificate that can be renewed.

    Raise NotFoundError if there is no request. Raise ConflictError if an operator uploaded the
    certificate or the CA's rate limit is in effect.
    """
    request = get_request(host, group, name)
    if request.is_uploaded and is_certificate_stored(host, group, name):
        raise ConflictError(
            f"certificate for {name}",
            "was uploaded by an operator and cannot be renewed automatically",
            next=UPLOAD_HINT.format(group, name),
        )
    state = DomainState(request=request, age_s=max(0.0, clock.wall() - request.changed_at))
    if wait_s := schedule.rate_limit_remaining_s(state):
        raise ConflictError(
            f"certificate for {name}",
            "the CA is rate-limiting requests until "
            f"{clock.format_timestamp(clock.wall() + wait_s)}",
        )
    return request


async def store_secret[Reply](host: Host, request: SealedRequest[Reply]) -> None:
    secret = StoreSecret(
        request.key,
        request.body,
        request.revision,
        group=request.group,
        by=request.by,
        unprivileged=request.unprivileged,
    )
    await config_secret.store_value(host, secret)


@handler()
async def list_certificates(
    host: Host, request: ListCertificates, _: ProgressCallback
) -> CertificateList:
    """List the certificates of all groups, or those of one group along with its CA."""
    group = str(resolve_config_group(host, request.group)) if request.group else ""
    groups = [group] if group else groups_with_certificates(host)
    rows = [
        row
        for group_name in groups
        for row in build_certificate_rows(
            host, group_name, list(documents.list_requests(host.records, group_name))
        )
    ]
    authority = documents.read_authority(host.records.get(documents.authority_key(group)))
    if authority is None:
        return CertificateList(rows=rows, authority=UNSET)
    return CertificateList(
        rows=rows, authority=AuthorityRow(authority.directory, authority.trust_anchor)
    )


@handler()
async def remove_authority(
    host: Host, request: RemoveAuthority, _: ProgressCallback
) -> AuthorityChanged:
    group = str(resolve_config_group(host, request.group))
    await put_document(host, documents.authority_key(group), body=None)
    host.journal.write(
        "certificate", group, "certificate authority removed", by=format_author(host, request)
    )
    return AuthorityChanged(group=group, directory="")


@handler()
async def set_authority(
    host: Host, request: SetAuthority, say: ProgressCallback
) -> AuthorityChanged:
    group = str(resolve_config_group(host, request.group))
    previous = documents.read_authority(host.records.get(documents.authority_key(group)))
    authority = parse_authority(host, group, request)
    if request.key == ACCOUNT_SECRET:
        request = link_account(host, group, request, may_add_readers=not request.is_remote)
    if request.renew:  # These certificates must be issued by the new CA before it takes over.
        replacement = await order_replacement(host, group, authority, request, say)
        # A cancelled command must not commit only a part.
        await asyncio.shield(replace_authority(host, group, replacement, request))
    else:
        await store_secret(host, request)
        await put_document(host, documents.authority_key(group), authority.body())
    host.journal.write(
        "certificate", group, f"certificate authority set to {authority.directory}", by=authority.by
    )
    is_different_ca = previous is not None and previous.directory != authority.directory
    return AuthorityChanged(
        group=group,
        directory=authority.directory,
        next=suggest_renewal(host, group, authority.directory) if is_different_ca else "",
    )


@handler()
async def stage_authority(
    host: Host, request: StageAuthority, say: ProgressCallback
) -> AuthorityChanged:
    group = str(resolve_config_group(host, request.group))
    authority = parse_authority(host, group, request)
    may_add_readers = host.records.is_locked or not request.is_remote
    linked = link_account(host, group, request, may_add_readers=may_add_readers)
    replacement = await order_replacement(host, group, authority, linked, say)
    await staging.stage(host, group, request.version, replacement)
    host.journal.write(
        "certificate", group, f"certificate authority {authority.directory} staged", by=authority.by
    )
    return AuthorityChanged(group=group, directory=authority.directory)


def parse_authority(host: Host, group: str, request: SetAuthority) -> Authority:
    """Return the CA of a request, or raise an error if the group cannot switch to it."""
    if not documents.is_ca_directory(request.directory):
        raise UsageError(
            f"certificate authority {request.directory}",
            "is not an https:// URL",
            next="specify the URL of the CA's ACME directory",
        )
    previous = documents.read_authority(host.records.get(documents.authority_key(group)))
    if previous is not None and previous.directory == request.directory == INTERNAL_CA:
        raise ConflictError(
            f"certificate authority of {group}",
            "is already the internal CA",
            next=f"stead certificate root {group}",
        )
    author = format_author(host, request)
    return Authority(
        directory=request.directory, email=request.email, trust_anchor=request.trust, by=author
    )


def link_account(
    host: Host, group: str, request: SetAuthority, *, may_add_readers: bool
) -> SetAuthority:
    """Return the request with an account that refers to the present one.

    The request carries the account key, encrypted for specific hosts (its *readers*).
    """
    secret = sealed.parse(request.body)
    if not may_add_readers and account.adds_readers(host, group, secret):
        raise config_secret.build_remote_readers_error(host, group)
    linked = account.link_to_previous_account(host, group, secret)
    return structs.replace(request, body=linked.encode_body())


async def order_replacement(
    host: Host, group: str, authority: Authority, request: SetAuthority, say: ProgressCallback
) -> Replacement:
    """Have a new CA issue a certificate for every name in `renew`."""
    names = list(dict.fromkeys(map(documents.normalize_domain_name, request.renew)))
    for name in names:
        if (error := find_secret_conflict(host, group, name)) is not None:
            raise error
    authority_before = host.records.get(documents.authority_key(group))
    secret = sealed.parse(request.body)
    replacement = await obtain_replacement(host, group, authority, secret, names, say)
    if host.records.get(documents.authority_key(group)) != authority_before:
        raise ConflictError(
            f"certificate authority of {group}",
            "was modified concurrently by another command",
            next=f"stead certificate list {group}",
        )
    return replacement


async def replace_authority(
    host: Host, group: str, replacement: Replacement, request: SetAuthority
) -> None:
    await config_secret.undo_removals(host, group, replacement.readers)
    await commit(host, group, replacement)
    names = set(map(documents.normalize_domain_name, request.renew))
    await request_renewals(host, group, sorted(names - replacement.certificates.keys()))


def suggest_renewal(host: Host, group: str, directory: str) -> str:
    """Return the command for renewing certificates from other CAs before they are due.

    Return an empty string if there are no such certificates.
    """
    requests = {
        name: documents.read_request(record)
        for name, record in documents.list_requests(host.records, group).items()
    }
    names = [
        name
        for name, request in requests.items()
        if request is not None
        and request.expires_at
        and not request.is_uploaded
        and request.ca_directory != directory
    ]
    return shlex.join(["stead", "certificate", "renew", group, *names]) if names else ""


@handler()
async def set_dns_provider(
    host: Host, request: SetDnsProvider, _: ProgressCallback
) -> DnsProviderChanged:
    """Store the DNS provider to use for DNS challenges."""
    await store_secret(host, request)
    return DnsProviderChanged(group=str(resolve_config_group(host, request.group)))


@handler()
async def get_root_certificate(
    host: Host, request: GetRootCertificate, _: ProgressCallback
) -> RootCertificate:
    """Return the root certificate of the group's internal CA."""
    group = str(resolve_config_group(host, request.group))
    authority = documents.read_authority(host.records.get(documents.authority_key(group)))
    if authority is None or authority.directory != INTERNAL_CA:
        raise NotFoundError(
            f"certificate authority of {group}",
            "is not the internal CA",
            next=f"stead certificate authority {group} internal",
        )
    return RootCertificate(group=group, root=authority.trust_anchor)


@handler()
async def upload(host: Host, request: UploadCertificate, _: ProgressCallback) -> CertificateList:
    group, names = parse_group_and_names(host, request)
    await store_secret(host, request)
    uploaded = CertificateRequest(
        stage=Stage.DONE,
        changed_at=clock.wall(),
        expires_at=coerce_timestamp(request.ends),
        issuer=request.issuer,
        is_uploaded=True,
    )
    await put_document(
        host, documents.request_key(group, names[0]), documents.encode_request(uploaded)
    )
    return CertificateList(group=group, rows=list(build_certificate_rows(host, group, names)))


@handler()
async def order(host: Host, request: OrderCertificates, say: ProgressCallback) -> CertificateList:
    group, names = parse_group_and_names(host, request)
    require_authority(host, group, names)
    has_dns_provider = documents.supports_wildcards(host.records, group)
    for name in names:
        if name.startswith("*.") and not has_dns_provider:
            cause = "requires a DNS provider for the CA's DNS-01 challenge"
            raise UsageError(
                f"certificate for {name}",
                cause,
                next=(
                    f"stead certificate dns {group} PROVIDER, or {UPLOAD_HINT.format(group, name)}"
                ),
            )
        await request_if_missing(host, group, name)
    return await wait_for_certificates(host, request, group, names, say)


def require_authority(host: Host, group: str, names: Sequence[str]) -> Authority:
    authority = documents.read_authority(host.records.get(documents.authority_key(group)))
    if authority is None:
        raise NotFoundError(
            f"certificate authority of {group}",
            "is not configured, so no host can request certificates",
            next=(
                f"stead certificate authority {group} letsencrypt --agree-tos, or "
                f"{UPLOAD_HINT.format(group, names[0])}"
            ),
        )
    return authority


@handler()
async def renew(host: Host, request: RenewCertificates, say: ProgressCallback) -> CertificateList:
    """Request new certificates immediately."""
    group, names = parse_group_and_names(host, request)
    require_authority(host, group, names)
    for name in names:  # Validate all names before changing any request.
        require_renewable(host, group, name)
    for name in names:
        await request_renewal(host, group, name)
    host.journal.write(
        "certificate",
        group,
        f"renewal requested for {', '.join(names)}",
        by=format_author(host, request),
    )
    return await wait_for_certificates(host, request, group, names, say)


async def wait_for_certificates(
    host: Host,
    request: OrderCertificates | RenewCertificates,
    group: str,
    names: Sequence[str],
    say: ProgressCallback,
) -> CertificateList:
    """Wait for a certificate to be issued for each name and return the reply.

    Raise UnavailableError with the reason if issuance fails, or ConflictError if a conflicting
    secret blocks a certificate.
    """
    for name in names:
        if (error := find_secret_conflict(host, group, name)) is not None:
            raise error
    reported = set[str]()

    def have_all_finished() -> bool:
        for name in names:
            current_request = get_request(host, group, name)
            if current_request.stage is Stage.ASKING and name not in reported:
                reported.add(name)
                say(f"{current_request.hostname} is requesting a certificate for {name}")
        return all(
            get_request(host, group, name).stage in (Stage.DONE, Stage.FAILED) for name in names
        )

    await host.changed.wait_until(
        have_all_finished, COMMAND_WAIT_S if request.wait_s is None else request.wait_s
    )
    for name in names:
        cert_request = get_request(host, group, name)
        if cert_request.stage is Stage.FAILED and cert_request.problem is not None:
            raise UnavailableError(
                f"certificate for {name}",
                f"{cert_request.problem.reason}; {describe_next_attempt(cert_request)}",
                next=cert_request.problem.next_step or f"stead certificate list {group}",
            )
    return CertificateList(group=group, rows=list(build_certificate_rows(host, group, names)))


@handler()
async def remove(
    host: Host, request: RemoveCertificates, _: ProgressCallback
) -> CertificatesRemoved:
    """Remove certificates from all hosts."""
    group, names = parse_group_and_names(host, request)
    for name in names:
        get_request(host, group, name)  # Reject an unknown name before removing anything.
    for name in names:
        secret_name = documents.secret_name(name)
        for key in (
            sealed.record_key(group, secret_name),
            documents.request_key(group, name),
            sealed.record_key(group, get_restriction_name(secret_name)),
        ):
            if (record := host.records.get(key)) is not None and record.body is not None:
                await put_document(host, key, body=None)
    host.journal.write(
        "certificate",
        group,
        f"certificates removed for {', '.join(names)}",
        by=format_author(host, request),
    )
    return CertificatesRemoved(group=group, removed=names)
