"""Apply the fleet's verdict to the symptoms from which incidents and alerts are made.

A *symptom* is a present failure. The *verdict* says for each *requirement* of the fleet file
whether it is met. It adds symptoms for the unmet ones, and says which symptom is the cause of
which.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import inf
from typing import Final, override

from msgspec.structs import replace

from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.fleet.core.owner_lookup import build_project_adviser, iter_documents
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.fleet_view import FleetView
from supervisor.health import returned_hosts
from supervisor.health.core.alerts import Additions, combine, find_additions
from supervisor.health.core.judgement import judge
from supervisor.health.evidence_gathering import gather_evidence
from supervisor.health.symptoms.symptom_reviewer import SymptomReviewer
from supervisor.model.symptom import Symptom

# Alerts are updated every few seconds. A large ring reaches a new verdict less often.
PAUSE_PER_HOST_S: Final = 0.03


class VerdictReviewer(SymptomReviewer):
    name = "fleet verdict"

    def __init__(self, host: Host) -> None:
        self._host = host
        self._additions, self._due_at = Additions(), -inf

    @override
    def review(self, symptoms: Sequence[Symptom]) -> list[Symptom]:
        if clock.now() >= self._due_at:
            self._additions = self._find_additions(symptoms)
            self._due_at = clock.now() + PAUSE_PER_HOST_S * len(self._host.ring.members)
        return self._additions.apply(symptoms)

    def _find_additions(self, symptoms: Sequence[Symptom]) -> Additions:
        documents = iter_documents(self._host.records)
        views = (FleetView(self._host, item) for item in documents)
        return combine(self._judge(view, symptoms) for view in views if view.declaration.services)

    def _judge(self, view: FleetView, symptoms: Sequence[Symptom]) -> Additions:
        verdict = judge(gather_evidence(view, symptoms))
        names = {host.label: host.name for host in view.hosts}
        former_ids = view.declaration.former_hosts
        former_hosts = {host.label for host in view.hosts if host.member_id in former_ids}
        advise = None if view.owner == FLEET_FILE else build_project_adviser(view.declaration)
        additions = find_additions(verdict, names, former_hosts, advise)
        returns = returned_hosts.list_symptoms(view)
        return replace(additions, symptoms=[*additions.symptoms, *returns])
