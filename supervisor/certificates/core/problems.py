"""Translate certificate authority (CA) errors into a cause and a suggested command.

The error types come from RFC 8555, section 6.7, except for these, which Stead defines:

- `tls`: This host does not trust the CA's TLS certificate.
- `away`: The CA is unreachable.
- `host`: An error on this host prevented the order.
- `binding`: The CA rejected the external account binding.
- `update`: The TXT record for a DNS challenge could not be updated.
"""

from __future__ import annotations

import shlex

from steadlib.backoff import parse_retry_after
from supervisor.certificates.core.schedule import (
    RETRY_AFTER_MAX_S,
    ProblemKind,
    RequestFailure,
)

UNAVAILABLE_TYPES = frozenset({"away", "serverInternal", "badNonce"})


def build_problem(
    error_type: str,
    detail: str,
    *,
    group: str,
    name: str,
    retry_after: str = "",
    date: str = "",
    advice: str = "",
) -> RequestFailure:
    """Build the RequestFailure that explains an error to the operator.

    `detail` is the CA's message, and `retry_after` and `date` are headers of its response. `advice`
    is the suggestion from a DNS provider's error.
    """
    renew_command = f"stead certificate renew {group} {shlex.quote(name)}"
    wait_s = parse_retry_after(retry_after, date, RETRY_AFTER_MAX_S) or 0.0
    problem_kind = ProblemKind.NAME
    reason = detail
    next_step = renew_command
    match error_type:
        case "dns" | "connection" | "unauthorized" | "incorrectResponse" if name.startswith("*."):
            reason = (
                "the CA did not find the challenge response in the TXT record "
                f"_acme-challenge.{name.removeprefix('*.')}"
            )
            next_step = (
                f"run `stead certificate dns {group} PROVIDER` with that zone's provider, then "
                f"{renew_command}"
            )
        case "dns":
            reason = f"{name} does not resolve in DNS"
            next_step = f"point {name} to the hosts of {group}, then {renew_command}"
        case "connection":
            reason = f"the CA cannot connect to http://{name}"
            next_step = (
                f"point {name} to the hosts of {group}, open their port 80, then {renew_command}"
            )
        case "unauthorized" | "incorrectResponse":
            reason = f"a different server responds at http://{name}"
            next_step = f"point {name} to the hosts of {group} only, then {renew_command}"
        case "caa":
            reason = f"a CAA record for {name} does not allow this CA"
            next_step = f"update the CAA record, then {renew_command}"
        case "update":
            reason = "cannot publish the TXT record for the DNS-01 challenge"
            help_command = f"stead certificate dns {group} --help"
            next_step = f"{advice}, then {renew_command}" if advice else help_command
        case "externalAccountRequired" | "binding":
            problem_kind = ProblemKind.REFUSED
            complaint = "rejected the" if error_type == "binding" else "requires an"
            reason = f"the CA {complaint} external account binding"
            next_step = (
                f"stead certificate authority {group} ADDRESS --agree-tos --eab-kid ID --eab-key "
                f"FILE, then {renew_command}"
            )
        case "rateLimited":
            problem_kind = ProblemKind.RATE_LIMIT
            reason = "the CA's rate limit was reached"
            next_step = ""
        case "tls":
            problem_kind = ProblemKind.UNAVAILABLE
            reason = "this host does not trust the CA's TLS certificate"
            next_step = f"stead certificate authority {group} ADDRESS --trust FILE"
        case "host":
            problem_kind = ProblemKind.HOST
            reason = "this host cannot request a certificate"
            next_step = ""
        case _ if error_type in UNAVAILABLE_TYPES:
            problem_kind = ProblemKind.UNAVAILABLE
            reason = "the CA is not responding"
            next_step = ""
        case _:
            problem_kind = ProblemKind.REFUSED
            reason = "the CA rejected the request"
    return RequestFailure(
        kind=problem_kind,
        reason=f"{reason}: {detail}" if detail != reason else reason,
        next_step=next_step,
        retry_after_s=wait_s,
    )
