"""Encode and decode the ring records that describe a group's certificates.

The following keys exist under `group/<service.group>/`:

    certificates                 The certificate authority (CA):
                                 {"directory": URL, "email": …, "trust_anchor": PEM, "by": user}
    certificate/<name>           The latest request, readable by all hosts (schedule.py).
    secret/certificate.<name>    The chain and key, encrypted for the group's hosts.
    secret/tls-hosts.<name>      The only hosts that may read that certificate, if it is restricted
                                 (model/secrets/restrictions.py).
    secret/certificate-account   The group's CA account.
    secret/certificate-dns       The provider for DNS challenges and its credentials
                                 (dns_providers/table.py).

The chain and the key form a single secret, so a host never has one without the other. In record
keys and file names, `*.example.com` is written as `_.example.com`.
"""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from hashlib import blake2b
from typing import Any, Final, Protocol

from msgspec import Struct, field

from steadlib.errors import FormatError, InputError
from steadlib.fields import shallow_dict
from steadlib.limits import (
    FACT_NAME_MAX,
    FACT_REASON_MAX,
    GROUP_AUTHOR_MAX,
    RING_CONFIG_MAX,
    RING_NOTE_MAX,
)
from steadlib.messages import from_plain, to_plain
from steadlib.wire import decode_map, encode
from supervisor.base.domain_names import to_ascii
from supervisor.base.text import coerce_timestamp, one_line, shorten_line
from supervisor.certificates.core.schedule import (
    CertificateRequest,
    ProblemKind,
    RequestFailure,
    Stage,
)
from supervisor.gossip.messages import Record
from supervisor.model.secrets.restrictions import CERTIFICATE_PREFIX, RESTRICTION_PREFIX

# Used instead of a directory URL to select the group's internal CA.
INTERNAL_CA: Final = "internal"
AUTHORITIES: Final = {
    "letsencrypt": "https://acme-v02.api.letsencrypt.org/directory",
    "letsencrypt-staging": "https://acme-staging-v02.api.letsencrypt.org/directory",
    "zerossl": "https://acme.zerossl.com/v2/DV90",
    "google": "https://dv.acme-v02.api.pki.goog/directory",
}
# The names of the secrets that hold the CA account and the settings of the DNS provider.
ACCOUNT_SECRET: Final = "certificate-account"  # noqa: S105
DNS_SECRET: Final = "certificate-dns"  # noqa: S105
# The account field that holds the `kid` and `key` of an external account binding (RFC 8555, section
# 7.3.4).
BINDING_FIELD: Final = "binding"
# Matches a lowercase domain name of at most 110 characters that has at least two labels and an
# optional wildcard, such as www.example.com or *.example.com.
DOMAIN_PATTERN: Final = re.compile(
    r"(?:\*\.)?(?=.{1,110}\Z)(?:[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?\.)+[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?",
    re.ASCII,
)
# A token has at least 128 bits, encoded as base64url (RFC 8555, section 8.1).
TOKEN_PATTERN: Final = re.compile(r"[A-Za-z0-9_-]{16,128}", re.ASCII)
RESPONSE_MAX: Final = 256  # The maximum characters in a challenge response (a token and a digest).


def normalize_domain_name(text: str) -> str:
    """Return the canonical form of a domain name, or raise FormatError."""
    name = to_ascii(text.strip())
    if not DOMAIN_PATTERN.fullmatch(name):
        raise FormatError(
            f"domain {text[:120]!r}",
            "is not a fully qualified domain name",
            next="use a name such as www.example.com or *.example.com",
        )
    return name


def encode_file_name(name: str) -> str:
    return name.replace("*", "_", 1)


def decode_file_name(file: str) -> str:
    return f"*{file[1:]}" if file.startswith("_.") else file


def covers(names: Iterable[str], name: str) -> bool:
    """Return whether a certificate for `names` is valid for `name`."""
    matching_wildcard = "*" + name[name.find(".") :]  # *.example.com for www.example.com
    return any(
        pattern == name or (pattern.startswith("*.") and pattern == matching_wildcard)
        for pattern in names
    )


# The certificate authority


def authority_key(group: str) -> str:
    return f"group/{group}/certificates"


@dataclass(frozen=True, slots=True, kw_only=True)
class Authority:
    """The CA that issues a group's certificates.

    `trust_anchor` is a PEM certificate that hosts use to verify the CA's server. It is empty if
    they already trust the server. For the internal CA, it is the CA's own certificate.
    """

    directory: str
    email: str = ""
    trust_anchor: str = ""
    by: str = ""

    @property
    def id(self) -> str:
        return identify_authority(self.directory, self.trust_anchor)

    def body(self) -> bytes:
        return encode({**shallow_dict(self), "by": one_line(self.by, GROUP_AUTHOR_MAX)})


def identify_authority(directory: str, trust_anchor: str) -> str:
    return blake2b(encode([directory, trust_anchor]), digest_size=8).hexdigest()


def read_authority(record: Record | None) -> Authority | None:
    """Decode the CA record, or return None if it is missing or invalid."""
    fields = _decode_record(record, RING_CONFIG_MAX)
    texts = {
        key: value
        for key in ("directory", "email", "trust_anchor", "by")
        if isinstance(value := fields.get(key), str)
    }
    return Authority(**texts) if is_ca_directory(texts.get("directory", "")) else None


def is_ca_directory(text: str) -> bool:
    return text == INTERNAL_CA or text.startswith("https://")


def supports_wildcards(records: RecordReader, group: str) -> bool:
    """Return whether the group can obtain wildcard certificates."""
    authority = read_authority(records.get(authority_key(group)))
    if authority is not None and authority.directory == INTERNAL_CA:
        return True
    dns_record = records.get(f"group/{group}/secret/{DNS_SECRET}")
    return dns_record is not None and dns_record.body is not None


# Certificate requests


def get_request_prefix(group: str) -> str:
    return f"group/{group}/certificate/"


class RecordReader(Protocol):
    """The subset of the ring's record store that this module uses."""

    def get(self, key: str, /) -> Record | None: ...
    def keys(self, prefix: str, /) -> list[str]: ...


def list_requests(records: RecordReader, group: str) -> dict[str, Record]:
    """Return the group's request records, keyed by domain name."""
    prefix = get_request_prefix(group)
    requests = {}
    for key in records.keys(prefix):
        name = decode_file_name(key.removeprefix(prefix))
        record = records.get(key)
        if record is not None and DOMAIN_PATTERN.fullmatch(name):
            requests[name] = record
    return requests


def find_groups(keys: Iterable[str]) -> set[str]:
    """Return the groups for which `keys` contains a CA record or a request record."""
    group_keys = ((key.split("/")[1], key) for key in keys)  # A key starts with group/GROUP/.
    return {
        group
        for group, key in group_keys
        if key == authority_key(group) or key.startswith(get_request_prefix(group))
    }


def request_key(group: str, name: str) -> str:
    return f"{get_request_prefix(group)}{encode_file_name(name)}"


def encode_request(request: CertificateRequest) -> bytes:
    """Encode a request. Some stored keys have older names than the fields that they hold."""
    problem_fields = None
    if request.problem is not None:
        problem_fields = {
            "trouble": str(request.problem.kind),
            "because": shorten_line(request.problem.reason, FACT_REASON_MAX),
            "next": one_line(request.problem.next_step, FACT_REASON_MAX),
        }
    return encode(
        {
            "stage": str(request.stage),
            "by": request.member_id,
            "host": request.hostname,
            "at": request.changed_at,
            "anew": request.is_forced,
            "failures": request.failures,
            "wait_s": request.retry_delay_s,
            "answers": dict(request.challenge_responses or {}),
            "ends": request.expires_at,
            "issuer": request.issuer,
            "own": request.is_uploaded,
            "routed": request.is_for_service_domain,
            "directory": request.ca_directory,
            "problem": problem_fields,
        }
    )


def read_request(record: Record | None) -> CertificateRequest | None:
    """Decode a request record, or return None if there is none.

    An invalid record is treated as a request that no host has started.
    """
    if record is None or record.body is None:
        return None
    fields = _decode_record(record, 4 * RING_NOTE_MAX)
    try:
        stage = Stage(str(fields.get("stage")))
    except ValueError:
        return CertificateRequest()
    failures = fields.get("failures")
    if type(failures) is not int or not 0 <= failures < 1_000_000:
        failures = 0
    answers = fields.get("answers")
    if not isinstance(answers, dict):
        answers = {}
    valid_answers = {
        token: text for token, text in answers.items() if _is_valid_challenge_response(token, text)
    }
    return CertificateRequest(
        stage=stage,
        member_id=one_line(fields.get("by"), FACT_NAME_MAX),
        hostname=one_line(fields.get("host"), FACT_NAME_MAX),
        changed_at=coerce_timestamp(fields.get("at")),
        is_forced=fields.get("anew") is True,
        failures=failures,
        problem=_parse_problem(fields.get("problem")),
        # A duration is validated like a timestamp.
        retry_delay_s=coerce_timestamp(fields.get("wait_s")),
        challenge_responses=valid_answers,
        expires_at=coerce_timestamp(fields.get("ends")),
        issuer=one_line(fields.get("issuer"), FACT_NAME_MAX),
        is_uploaded=fields.get("own") is True,
        is_for_service_domain=fields.get("routed") is True,
        ca_directory=one_line(fields.get("directory"), RING_NOTE_MAX),
    )


def _parse_problem(fields: Any) -> RequestFailure | None:
    if not isinstance(fields, dict):
        return None
    try:
        kind = ProblemKind(str(fields.get("trouble")))
    except ValueError:
        kind = ProblemKind.REFUSED
    return RequestFailure(
        kind=kind,
        reason=one_line(fields.get("because"), FACT_REASON_MAX),
        next_step=one_line(fields.get("next"), FACT_REASON_MAX),
    )


def _is_valid_challenge_response(token: object, text: object) -> bool:
    """Validate a challenge response, including its token, which becomes a file name."""
    return (
        isinstance(token, str)
        and isinstance(text, str)
        and bool(TOKEN_PATTERN.fullmatch(token))
        and text.isascii()
        and len(text) <= RESPONSE_MAX
    )


def _decode_record(record: Record | None, limit: int) -> Mapping[Any, Any]:
    if record is None or record.body is None:
        return {}
    try:
        return decode_map(record.body, subject=record.key, limit=limit)
    except InputError:
        return {}


# Encrypted records


def parse_account_binding(kid: str, text: str) -> dict[str, str]:
    """Build an external account binding from a key ID and the text of an HMAC key.

    Raise FormatError if the key is invalid. The message does not contain the key.
    """
    key = text.strip().rstrip("=")
    # Unpadded base64url text never has a length that leaves a remainder of 1 when divided by 4.
    if not re.fullmatch(r"[A-Za-z0-9_-]{16,}", key) or len(key) % 4 == 1:
        raise FormatError(
            "--eab-key",
            "is not a base64url-encoded key",
            next="put only the CA's HMAC key in the file",
        )
    return {"kid": kid, "key": key}


def parse_dns_settings(text: str) -> dict[str, object]:
    """Parse the DNS provider's settings.

    Invalid text yields a placeholder, so that only the orders that need the provider fail.
    """
    try:
        settings = json.loads(text)
    except ValueError:
        settings = None
    return settings if isinstance(settings, dict) and settings else {"provider": False}


class StoredCertificate(Struct, frozen=True, kw_only=True):
    """A certificate chain and key in PEM format. `valid_from` and `expires_at` are Unix times."""

    chain: str
    key: str
    valid_from: float = field(name="begins")
    expires_at: float = field(name="ends")
    issuer: str

    def to_json(self) -> str:
        return json.dumps(to_plain(self))


def secret_name(name: str) -> str:
    """Return the name of the secret that holds a domain's certificate."""
    return f"{CERTIFICATE_PREFIX}{encode_file_name(name)}"


def list_restricted_domains(secret_names: Iterable[str]) -> list[str]:
    """Return the domains for which a group's secrets include a restriction."""
    restrictions = (name for name in secret_names if name.startswith(RESTRICTION_PREFIX))
    return sorted(decode_file_name(name.removeprefix(RESTRICTION_PREFIX)) for name in restrictions)


def name_staged_secret(version: int, part: int = 0) -> str:
    """Return the name of a part of a staged CA (see staging.py).

    The prefix lets the group's hosts delete it in a locked ring, and no domain has an underscore.
    """
    return f"{CERTIFICATE_PREFIX}staged_{version}_{part}"


def find_staged_version(secret: str) -> int:
    """Return the version of the staged CA to which a secret belongs, or 0."""
    match = re.fullmatch(rf"{re.escape(CERTIFICATE_PREFIX)}staged_(\d+)_\d+", secret, re.ASCII)
    return int(match[1]) if match else 0


def iter_certificate_names(secrets: Iterable[str]) -> Iterator[str]:
    """Yield the domain names that have a certificate among these secret names."""
    return _iter_names(secrets, CERTIFICATE_PREFIX)


def iter_restricted_names(secrets: Iterable[str]) -> Iterator[str]:
    """Yield the domain names that have a restriction among these secret names."""
    return _iter_names(secrets, RESTRICTION_PREFIX)


def _iter_names(secrets: Iterable[str], prefix: str) -> Iterator[str]:
    for key in secrets:
        name = decode_file_name(key.removeprefix(prefix))
        if key.startswith(prefix) and DOMAIN_PATTERN.fullmatch(name):
            yield name


def find_managing_command(records: RecordReader, group: str, key: str) -> str:
    """Return the command that changes a secret on which certificates depend.

    Return an empty string for an ordinary secret.
    """
    for name in iter_restricted_names([key]):
        return shlex.join(["stead", "certificate", "hosts", group, name, "--for", "HOST,HOST"])
    for name in iter_certificate_names([key]):
        if read_request(records.get(request_key(group, name))) is not None:
            return shlex.join(
                ["stead", "certificate", "add", group, name, "--chain", "FILE", "--key", "FILE"]
            )
    if (
        key in (ACCOUNT_SECRET, DNS_SECRET)
        and read_authority(records.get(authority_key(group))) is not None
    ):
        subcommand = "authority" if key == ACCOUNT_SECRET else "dns"
        return f"stead certificate {subcommand} --help"
    return ""


def parse_stored_certificate(text: str) -> StoredCertificate:
    """Parse a stored certificate, or raise FormatError if the secret is not one."""
    try:
        stored = from_plain(json.loads(text), StoredCertificate, thing="certificate")
    except ValueError, FormatError:
        raise FormatError(
            "certificate",
            "is not a valid stored certificate: its secret must be a JSON object with the chain, "
            "the key, the issuer and the validity period",
        ) from None
    timestamps = (stored.valid_from, stored.expires_at)
    if any(coerce_timestamp(timestamp) != timestamp for timestamp in timestamps):
        raise FormatError("certificate", "has an invalid validity period")
    return stored
