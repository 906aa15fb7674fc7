"""Agent operations that manage the key, location and state of a project's backups.

A project is identified by `service`, the name of its application's service. Backups are created by
`backup_job.py`. Restores are prepared by `staging.py` and applied by `cutover.py`.

In requests and in the stored state, the backup location is called `place`.
"""

from __future__ import annotations

from stead.project.agent.projects import ensure_project_dir
from supervisor.backups.data_set import DataSet
from supervisor.backups.databases import SERVERS


def open_data_set(service: str) -> DataSet:
    """Return a project's files and database servers. The server of a kind is `SERVICE-KIND`."""
    return DataSet(
        name=service,
        directory=ensure_project_dir(service),
        files_service=service,
        servers={kind: f"{service}-{kind}" for kind in SERVERS},
    )


OPERATIONS = ()
