"""Give a group that is new to the ring the uploaded files and certificates of its newest backup.

This precedes the revision, and affects nothing that runs. The file's own secrets return through the
plan for secrets.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Iterator, Sequence
from contextlib import suppress

from msgspec import Struct

from stead.fleet.ring import Ring
from stead.fleet.secrets.inputs import Inputs, list_access
from stead.fleet.steps import Step, StepLog
from steadlib.errors import ConflictError
from steadlib.listing import summarize_names
from supervisor.cli.configuration.sealing import fetch_named_readers, seal_value
from supervisor.cli.options import get_login_name
from supervisor.model.messages.file import UploadFile
from supervisor.model.messages.host_file import RestoreDocument
from supervisor.model.secrets.restrictions import RESTRICTION_PREFIX, is_certificate_secret


class Restoration(Struct, frozen=True, kw_only=True):
    """What one group gets. `files` and `documents` are in Base64, as in the backup."""

    step: Step
    group: str
    files: dict[str, str]
    secrets: dict[str, str]
    documents: dict[str, str]
    readers: list[str]
    stamp: float

    @property
    def has_certificates(self) -> bool:
        return bool(self.documents)


def plan_restorations(inputs: Inputs) -> Iterator[Restoration]:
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
            yield Restoration(
                step=Step("restore", f"the files of {group}", summarize_names(contents)),
                group=group,
                files=saved.files,
                secrets=secrets,
                documents=documents,
                readers=state.to_recipients(readers),
                stamp=state.facts.now,
            )


def run_restorations(ring: Ring, restorations: Sequence[Restoration], log: StepLog) -> None:
    for item in restorations:
        with log.running(item.step):
            for name, content in item.files.items():
                ring.send(
                    UploadFile(group=item.group, name=name, data=b64decode(content), wait_s=0)
                )
            # A certificate's secret can only be stored while no document describes it.
            for key, value in item.secrets.items():
                readers = fetch_named_readers(ring.send, item.group, key, item.readers)
                ring.send(seal_value(key, value, readers, by=get_login_name(), at=item.stamp))
            for name, body in item.documents.items():
                with suppress(ConflictError):  # An interrupted command has restored it.
                    ring.send(
                        RestoreDocument(key=f"group/{item.group}/{name}", body=b64decode(body))
                    )
