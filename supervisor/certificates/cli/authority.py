"""The `stead certificate authority`, `dns` and `root` commands, which configure issuance."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from functools import partial
from secrets import token_hex
from typing import Final

import click

from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_lines, show_outcome
from steadlib.cli.file_arguments import read_argument_bytes
from steadlib.cli.options import json_option, root_option
from steadlib.errors import UsageError
from steadlib.limits import TRUST_MAX
from supervisor.certificates.cli.options import for_option
from supervisor.certificates.client import (
    build_sealed_fields,
    create_internal_authority,
)
from supervisor.certificates.core.documents import (
    ACCOUNT_SECRET,
    AUTHORITIES,
    BINDING_FIELD,
    DNS_SECRET,
    INTERNAL_CA,
    parse_account_binding,
)
from supervisor.certificates.dns_providers.table import (
    PROVIDER_SYNTAX,
    PROVIDERS,
    RFC_2136,
    build_settings,
    split_provider,
)
from supervisor.certificates.messages import (
    AuthorityChanged,
    GetRootCertificate,
    RemoveAuthority,
    SetAuthority,
    SetDnsProvider,
)
from supervisor.cli.configuration.config_secret import read_secret
from supervisor.client.sending import send

# These CAs require an external account binding (EAB) to create an account.
EAB_AUTHORITIES: Final = ("zerossl", "google")
KEY_FILE: Final = click.Path(exists=True, dir_okay=False, allow_dash=True)


@declare.command(
    "certificate authority",
    "Set the certificate authority (CA) for a group",
    scope="ring",
    synonyms="issuer acme ca letsencrypt",
)
@click.argument("group")
@click.argument("address", metavar="ADDRESS")
@root_option
@click.option("--agree-tos", is_flag=True, help="Accept the CA's terms of service.")
@click.option(
    "--email",
    metavar="ADDRESS",
    help="Contact address for the ACME account. The CA may not send expiry warnings.",
)
@click.option(
    "--trust",
    type=click.Path(exists=True, dir_okay=False),
    help="Certificate to trust when connecting to the CA's server, for a private network.",
)
@click.option(
    "--eab-kid",
    metavar="ID",
    help="Key ID for external account binding (EAB), if the CA requires it.",
)
@click.option(
    "--eab-key", type=KEY_FILE, help="File containing the EAB HMAC key, or - for standard input."
)
@click.option(
    "--renew",
    multiple=True,
    metavar="DOMAIN",
    help="Switch to the CA only if it first issues a certificate for DOMAIN; may be repeated.",
)
@for_option
@json_option
def set_authority(
    group: str,
    address: str,
    root: str | None,
    email: str | None,
    trust: str | None,
    eab_kid: str | None,
    eab_key: str | None,
    hosts: str | None,
    *,
    agree_tos: bool,
    as_json: bool,
    renew: tuple[str, ...] = (),
) -> None:
    """Choose the certificate authority (CA) that issues a group's certificates.

    ADDRESS is letsencrypt, letsencrypt-staging, zerossl, google, or the ACME directory URL of
    another CA. Use "internal" to create a private CA for the group, or "none" to stop requesting
    certificates. Hosts do not contact any CA until you run this command.

    Example:  stead certificate authority web-server letsencrypt --agree-tos --for web-1,web-2
    """
    if address == "none":
        result = send(root, RemoveAuthority(group=group))
        show_outcome(
            result,
            f"removed the certificate authority for {result.group}; "
            "existing certificates are kept until they expire",
            as_json=as_json,
        )
        return
    if address == INTERNAL_CA:
        result = send(root, create_internal_authority(partial(send, root), group, hosts, renew))
        message = (
            f"created a private CA for {result.group}; to get the root certificate for browsers "
            f"and clients: stead certificate root {result.group}"
        )
        show_outcome(result, message + describe_replacement(result), as_json=as_json)
        return
    if not agree_tos:
        raise UsageError(
            f"authority {address}",
            "requires you to accept its terms of service",
            next="read the terms, then add --agree-tos",
        )
    trusted_pem = ""
    if trust:
        trusted_pem = read_argument_bytes(trust, limit=TRUST_MAX).decode(errors="replace")
    binding, command_line = _read_account_binding(group, address, eab_kid, eab_key)
    secret_fields = build_sealed_fields(
        partial(send, root),
        group,
        ACCOUNT_SECRET,
        lambda: json.dumps({"seed": token_hex(16), **binding}),
        hosts,
        command_line=command_line,
    )
    directory = AUTHORITIES.get(address, address)
    result = send(
        root,
        SetAuthority(
            directory=directory,
            email=email or "",
            trust=trusted_pem,
            renew=list(renew),
            **secret_fields,
        ),
    )
    show_outcome(
        result,
        f"hosts of {result.group} now request certificates from "
        f"{directory}{describe_replacement(result)}",
        as_json=as_json,
    )


def _read_account_binding(
    group: str, address: str, eab_kid: str | None, eab_key: str | None
) -> tuple[Mapping[str, object], str]:
    """Read the external account binding (EAB), if the user supplied one.

    Return the fields to add to the account's secret, and the command line to quote in errors.
    """
    command_line = f"stead certificate authority {group} {address} --agree-tos"
    if eab_kid and eab_key:
        hmac_key = read_secret(
            eab_key, suggested_command=f"{command_line} --eab-kid {eab_kid} --eab-key FILE"
        )
        binding = {BINDING_FIELD: parse_account_binding(eab_kid, hmac_key)}
        return binding, f"{command_line} --eab-kid {eab_kid} --eab-key {eab_key}"
    if eab_kid or eab_key or address in EAB_AUTHORITIES:
        cause = "requires both the key ID and the HMAC key for external account binding"
        raise UsageError(
            f"authority {address}", cause, next=f"{command_line} --eab-kid ID --eab-key FILE"
        )
    return {}, command_line


def describe_replacement(result: AuthorityChanged) -> str:
    """Return advice on replacing the certificates issued by the previous CA."""
    if not result.next:
        return ""
    return f"; existing certificates are kept until renewal; to replace them now: {result.next}"


@declare.command(
    "certificate dns", "Choose the DNS provider for wildcard certificates", scope="ring"
)
@click.argument("group")
@click.argument("provider")
@root_option
@click.option(
    "--key",
    type=KEY_FILE,
    help="File containing the tsig-keygen output or the API token, or - for standard input.",
)
@for_option
@json_option
def set_dns_provider(
    group: str,
    provider: str,
    root: str | None,
    key: str | None,
    hosts: str | None,
    *,
    as_json: bool,
) -> None:
    """Choose the DNS provider for wildcard certificates such as *.example.com.

    The CA validates a wildcard name through the DNS record _acme-challenge.example.com, which the
    requesting host creates and then deletes. PROVIDER is one of:

    \b
      HOST[:PORT]            a name server that accepts dynamic updates (RFC 2136); requires --key
      cloudflare             uses an API token, read from --key or a prompt
      aws-route53[:ZONE_ID]  uses each host's AWS role
      exec:/PROGRAM          runs a program allowed on each host: stead sup run --allow-dns-program

    Example:  stead certificate dns web-server cloudflare --key token.txt
    """
    provider_name, _ = split_provider(provider)
    provider_kind = PROVIDERS[provider_name]
    if provider_name == RFC_2136 and not key:
        raise UsageError(
            provider,
            "is not a known DNS provider, and a name server requires --key",
            next=f"use one of {PROVIDER_SYNTAX}",
        )
    if key and not provider_kind.has_key:
        raise UsageError(
            provider_name,
            "does not accept --key",
            next=f"stead certificate dns {group} {provider_kind.syntax}",
        )
    key_text = ""
    if provider_kind.has_key:
        key_text = read_secret(
            key, suggested_command=f"stead certificate dns {group} {provider_kind.syntax}"
        )
    settings = build_settings(provider, key_text)
    command = ["stead", "certificate", "dns", group, provider]
    if key:
        command += ["--key", key]
    secret_fields = build_sealed_fields(
        partial(send, root),
        group,
        DNS_SECRET,
        lambda: json.dumps(settings),
        hosts,
        command_line=shlex.join(command),
    )
    result = send(root, SetDnsProvider(**secret_fields))
    show_outcome(
        result, f"hosts of {result.group} now use {provider} for DNS challenges", as_json=as_json
    )
    if "program" in settings and not as_json:
        say(
            "allow the program on each host: stead sup run --allow-dns-program "
            f"{shlex.quote(str(settings['program']))}"
        )


@declare.command(
    "certificate root", "Print the root certificate of a group's private CA", scope="ring"
)
@click.argument("group")
@root_option
@json_option
def show_root(group: str, root: str | None, *, as_json: bool) -> None:
    """Print the root certificate of a group's private CA.

    Browsers and other clients must be configured to trust this certificate.

    Example:  stead certificate root web-server > root.pem
    """
    result = send(root, GetRootCertificate(group=group))
    if as_json:
        show_json(result)
    else:
        show_lines(result.root.splitlines())
