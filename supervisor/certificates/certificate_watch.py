"""Report the certificates that are missing or cannot be renewed."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from supervisor.api.symptom_source import SymptomSource
from supervisor.base import clock
from supervisor.certificates.core import documents, schedule
from supervisor.certificates.restriction import is_served_elsewhere
from supervisor.certificates.status import (
    build_certificate_rows,
    get_request,
    groups_with_certificates,
)
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.symptom import IncidentKind, Symptom
from supervisor.service.host_interfaces import HostPort

# The delay before reporting a problem that may be transient. It allows for several retries.
TRANSIENT_DELAY_S: Final = 900.0
TRANSIENT_PROBLEMS: Final = (schedule.ProblemKind.UNAVAILABLE, schedule.ProblemKind.HOST)


class CertificateWatch(SymptomSource):
    name = "certificate monitoring"

    def __init__(self, host: HostPort) -> None:
        self._host = host

    async def list_symptoms(self) -> Iterator[Symptom]:
        return check_certificates(self._host)


def check_certificates(host: HostPort) -> Iterator[Symptom]:
    """Yield a `Symptom` for each certificate in use that is missing or has a warning."""
    loaded_groups = {str(service.spec.service_group) for service in host.services.values()}
    for group in loaded_groups.intersection(groups_with_certificates(host)):
        for row in build_certificate_rows(
            host, group, list(documents.list_requests(host.records, group))
        ):
            is_valid = row.expires and not row.warning  # `expires` is set once it has been issued.
            if not row.in_use or is_valid or is_served_elsewhere(host, group, row.name):
                continue
            name = row.name
            problem = get_request(host, group, name).problem
            warning = row.warning or f"is missing: {row.state}"
            is_user_supplied = row.is_uploaded  # Stead cannot renew such a certificate.
            is_lasting = problem is not None and problem.kind not in TRANSIENT_PROBLEMS
            needs_operator = is_user_supplied or is_lasting
            if is_user_supplied:
                command = f"stead certificate add {group} '{name}' --chain FILE --key FILE"
            else:
                command = f"stead certificate list {group}"
            yield Symptom(
                kind=IncidentKind.CERTIFICATE,
                group=group,
                topic=name,
                failure=ServiceFailure(
                    reason=f"the certificate for {name} {warning}", since=round(clock.wall())
                ),
                next_step=row.next_step or command,
                report_after_s=0.0 if needs_operator else TRANSIENT_DELAY_S,
            )
