"""Give the etcd that ships with Stead a password, because it accepts every client without one.

A new cluster gets a generated password. Authentication would lock out the clients of a cluster that
already runs without it, so that cluster's file must state the choice.

A key is *chosen* if the user has set it, in the file or by hand, and *stored* if the service runs
with it now. A `MissingLine` refuses the file until the user adds that line, or takes its
alternative.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from stead.missing_lines import MissingLine
from stead.plan.implied.inputs import Implied, Inputs

ETCD: Final = "etcd"
ROOT_KEY: Final = "root_password"


def imply_etcd_passwords(inputs: Inputs) -> Iterator[Implied]:
    for name in _list_undecided_clusters(inputs):
        if not _runs_without_password(inputs, name) and inputs.can_read_secrets(name):
            yield inputs.generate(f"{name}_root", [inputs.build_key(name, ROOT_KEY)])


def find_etcd_lines(inputs: Inputs) -> Iterator[MissingLine]:
    for name in _list_undecided_clusters(inputs):
        if _runs_without_password(inputs, name):
            group = inputs.get_group(name)
            yield MissingLine(
                table=f'config."{group}"',
                line=f'{ROOT_KEY} = ""',
                reason=f"{name} has no password, and a new one would lock out its clients",
                alternative=f"give {group}:{ROOT_KEY} and its clients one [secret] table",
            )


def _list_undecided_clusters(inputs: Inputs) -> list[str]:
    return [
        name
        for name, plan in inputs.fleet.plans.items()
        if plan.is_shipped and plan.text == ETCD and not inputs.is_chosen(name, (ROOT_KEY,))
    ]


def _runs_without_password(inputs: Inputs, name: str) -> bool:
    return inputs.is_running(name) and not inputs.read_stored(name, (ROOT_KEY,))
