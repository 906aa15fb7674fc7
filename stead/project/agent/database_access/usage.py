"""Collect the evidence of whether a project's application uses its database servers."""

from __future__ import annotations

from stead.project.agent.backup_and_restore.backups import open_data_set
from stead.project.agent.database_access.servers import create_runner
from stead.project.agent_protocol.database_operations import FindSqliteFile, GetDatabaseUsage
from supervisor.backups import database_usage
from supervisor.client.local_root import ROOT
from supervisor.model.database_usage import DatabaseUsage


def read_usage(request: GetDatabaseUsage) -> DatabaseUsage:
    return database_usage.read_usage(request.kind, create_runner(request.service, request.kind))


def find_sqlite_file(request: FindSqliteFile) -> str:
    data_dir = open_data_set(request.service).locate(request.service).path
    return database_usage.find_sqlite_file(ROOT.service(request.service), data_dir)


OPERATIONS = (read_usage, find_sqlite_file)
