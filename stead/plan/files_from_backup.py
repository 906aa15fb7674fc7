"""Plan that a group that is new to the ring gets the files and certificates of its newest backup.

This precedes the revision, and affects nothing that runs. The file's own secrets return through the
plan for secrets.

`fleet.saved` has the newest backup of each such service. A certificate consists of a secret and of
a public *document* that describes it. The secret's *readers* are the hosts that can decrypt it.
"""

from __future__ import annotations

from collections.abc import Iterator

from stead.plan.lines import PlanLine
from stead.plan.plan_steps import RestoreGroupFiles
from stead.plan.secrets.inputs import Inputs, list_access
from steadlib.listing import summarize_names
from supervisor.model.secrets.restrictions import RESTRICTION_PREFIX, is_certificate_secret


def plan_restorations(inputs: Inputs) -> Iterator[RestoreGroupFiles]:
    fleet, state = inputs.fleet, inputs.state
    for name, backup in sorted(fleet.saved.items()):
        group, saved = str(fleet.services[name].spec.service_group), backup.group
        facts = state.get_group(group)
        if name in state.fleet.declaration.services or facts.members:
            continue
        readers = list_access(inputs)[group].list_first_readers()
        # A restriction to certain hosts ends with those hosts.
        secrets = {
            key: value
            for key, value in saved.secrets.items()
            if is_certificate_secret(key) and key not in facts.secrets and readers
            if not key.startswith(RESTRICTION_PREFIX)
        }
        documents = saved.documents if readers else {}
        if contents := [*saved.files, *(["certificates"] if documents else [])]:
            yield RestoreGroupFiles(
                lines=(PlanLine("restore", f"the files of {group}", summarize_names(contents)),),
                group=group,
                files=saved.files,
                secrets=secrets,
                documents=documents,
                readers=state.to_recipients(readers),
                stamp=state.facts.now,
            )
