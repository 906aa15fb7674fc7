"""The `stead certificate add`, `list`, `hosts`, `renew` and `remove` commands."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import click

from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_outcome, show_rows
from steadlib.cli.file_arguments import read_argument_bytes
from steadlib.cli.options import json_option, root_option
from steadlib.cli.sections import seconds_option
from steadlib.errors import ErrorCode, UnavailableError, UsageError
from steadlib.limits import SECRET_MAX
from supervisor.certificates.cli.options import for_option
from supervisor.certificates.client import build_sealed_fields, import_pem_module
from supervisor.certificates.core.documents import normalize_domain_name, secret_name
from supervisor.certificates.messages import (
    CertificateRow,
    ChangeCertificateHosts,
    ListCertificates,
    OrderCertificates,
    RemoveCertificates,
    RenewCertificates,
    UploadCertificate,
)
from supervisor.client.sending import send

wait_option = seconds_option(
    "--wait", "wait_s", "Wait up to SECONDS for the certificate [default: 120]."
)


@declare.command(
    "certificate add",
    "Request certificates for domains, or upload your own",
    scope="ring",
    synonyms="create new request issue get obtain import upload certonly",
)
@click.argument("group")
@click.argument("names", nargs=-1, required=True, metavar="DOMAIN...")
@root_option
@click.option(
    "--chain",
    type=click.Path(exists=True, dir_okay=False),
    help="Your own certificate and its chain, in PEM format.",
)
@click.option(
    "--key",
    type=click.Path(exists=True, dir_okay=False),
    help="The certificate's private key, in PEM format.",
)
@for_option
@wait_option
@json_option
def add(
    group: str,
    names: tuple[str, ...],
    root: str | None,
    chain: str | None,
    key: str | None,
    hosts: str | None,
    wait_s: float | None,
    *,
    as_json: bool,
) -> None:
    """Request certificates for domains, or upload your own certificate.

    Each domain gets a separate certificate. Certificates are renewed automatically, except for
    those that you upload.

    \b
    Examples:
      stead certificate add web-server www.example.com
      stead certificate add web-server '*.example.com' --chain fullchain.pem --key privkey.pem
    """
    has_only_one_file = (chain is None) != (key is None)
    if has_only_one_file or (chain is not None and len(names) != 1):
        raise UsageError(
            "certificate",
            "an upload requires exactly one domain, --chain and --key",
            next="stead certificate add --help",
        )
    if chain is None or key is None:
        send_order(
            root, OrderCertificates(group=group, names=list(names), wait_s=wait_s), as_json=as_json
        )
        return
    certificate = import_pem_module().parse_chain_and_key(
        read_argument_bytes(chain, limit=SECRET_MAX),
        read_argument_bytes(key, limit=SECRET_MAX),
        normalize_domain_name(names[0]),
    )
    command_line = f"stead certificate add {group} {names[0]} --chain {chain} --key {key}"
    fields = build_sealed_fields(
        partial(send, root),
        group,
        secret_name(normalize_domain_name(names[0])),
        certificate.to_json,
        hosts,
        command_line=command_line,
    )
    request = UploadCertificate(
        (names[0],), ends=certificate.expires_at, issuer=certificate.issuer, **fields
    )
    show_certificates(send(root, request).rows, as_json=as_json)


@declare.command(
    "certificate list",
    "List certificates with their expiry dates and renewal errors",
    scope="ring",
    synonyms="ls show status certificates",
)
@click.argument("group", required=False)
@root_option
@json_option
def list_(group: str | None, root: str | None, *, as_json: bool) -> None:
    """List certificates with their expiry dates, issuers and renewal errors."""
    show_certificates(send(root, ListCertificates(group=group or "")).rows, as_json=as_json)


@declare.command(
    "certificate hosts",
    "Show or change which hosts can read the keys of certificates",
    scope="ring",
)
@click.argument("group")
@click.argument("names", nargs=-1, required=True, metavar="DOMAIN...")
@root_option
@click.option("--for", "hosts", metavar="HOST,HOST", help="Restrict the keys to these hosts.")
@click.option("--all", "is_shared", is_flag=True, help="Share the keys with the whole group again.")
@json_option
def hosts_(
    group: str,
    names: tuple[str, ...],
    root: str | None,
    hosts: str | None,
    *,
    is_shared: bool,
    as_json: bool,
) -> None:
    """Show or change which hosts can read the current and future keys of certificates.

    Other hosts do not serve these domains over HTTPS. To make a change, run this command on a host
    that can read the certificates.

    Example:  stead certificate hosts web-server shop.example.com --for web-1,web-2
    """
    host_names = None if hosts is None else hosts.split(",")
    if host_names is not None and (is_shared or not all(host_names)):
        raise UsageError(
            "--for",
            "requires a list of hosts, and cannot be combined with --all",
            next="stead certificate hosts --help",
        )
    request = ChangeCertificateHosts(
        group=group, names=list(names), hosts=[] if is_shared else host_names
    )
    result = send(root, request)
    if as_json:
        show_json(result)
        return
    rows = [
        {"name": row.name, "hosts": ", ".join(row.hosts) if row.is_restricted else "all"}
        for row in result.rows
    ]
    show_rows(rows, ("name", "hosts"), as_json=False, empty_message="")


@declare.command(
    "certificate renew", "Renew certificates now", scope="ring", synonyms="refresh update retry"
)
@click.argument("group")
@click.argument("names", nargs=-1, required=True, metavar="DOMAIN...")
@root_option
@wait_option
@json_option
def renew(
    group: str, names: tuple[str, ...], root: str | None, wait_s: float | None, *, as_json: bool
) -> None:
    """Renew certificates now, for example after you have fixed a DNS record."""
    send_order(
        root, RenewCertificates(group=group, names=list(names), wait_s=wait_s), as_json=as_json
    )


def send_order(
    root: str | None, request: OrderCertificates | RenewCertificates, *, as_json: bool
) -> None:
    """Order certificates and show them. Raise UnavailableError if the wait expires."""
    rows = send(root, request).rows
    show_certificates(rows, as_json=as_json)
    # An order that no host can place yet is stored for later, like a configuration.
    pending = [row.name for row in rows if row.stage == "asking"]
    if pending and request.wait_s != 0:
        raise UnavailableError(
            f"certificate for {', '.join(pending)}",
            "has not been issued yet; the order continues",
            next=f"stead certificate list {request.group}",
            error_code=ErrorCode.CHANGE_UNCONFIRMED,
        )


@declare.command(
    "certificate remove",
    "Remove certificates from all hosts",
    scope="ring",
    synonyms="rm delete del revoke",
)
@click.argument("group")
@click.argument("names", nargs=-1, required=True, metavar="DOMAIN...")
@root_option
@json_option
def remove(group: str, names: tuple[str, ...], root: str | None, *, as_json: bool) -> None:
    """Remove certificates from all hosts."""
    result = send(root, RemoveCertificates(group=group, names=list(names)))
    show_outcome(
        result,
        f"removed the certificates for {', '.join(result.removed)} from {result.group}",
        as_json=as_json,
    )


def show_certificates(rows: Sequence[CertificateRow], *, as_json: bool) -> None:
    show_rows(
        rows,
        ("group", "name", "ends", "issuer", "state"),
        as_json=as_json,
        empty_message="no group has certificates",
    )
    if as_json:
        return
    for row in rows:
        if row.next_step:
            say(f"{row.name}: next: {row.next_step}")
