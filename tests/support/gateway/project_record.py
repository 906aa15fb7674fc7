"""A sample deployment history for tests of the dashboard's project page."""

from __future__ import annotations

import json

from steadlib.messages import to_plain
from supervisor.base import clock
from supervisor.fleet.core.project_record import Deployment, FailedDeployment, Record, State
from supervisor.model.backups.backup_state import BackupState


def write_project(root, service, releases):
    """Store a project in which each release was deployed from its own commit."""
    now = clock.wall()
    deployments = [
        Deployment(release=release, by="ann@example.org", at=now, commit=str(number) * 40)
        for number, release in enumerate(releases, 1)
    ]
    states = [
        State(number=number, command="up", by=deployment.by, at=now, deployment=deployment)
        for number, deployment in enumerate(deployments, 1)
    ]
    directory = root / "projects" / service
    directory.mkdir(parents=True)
    broken = Deployment(release=releases[-1], commit="f" * 40)
    failure = FailedDeployment(after=1, command="up", by="bob", at=now, deployment=broken)
    record = Record(deployments=tuple(deployments), states=tuple(states), failures=(failure,))
    (directory / "record.json").write_text(json.dumps(to_plain(record)))
    backup = BackupState(place="/var/backups/stead", saved=now, tested=now)
    (directory / "backup.json").write_text(json.dumps(to_plain(backup)))
