"""Switch a project to the data of a staged backup.

This switch is called a cutover. The host with the restored data, the coordinator, decides whether
it is committed or rolled back. `stead.project.backups.cutover_rules` describes the protocol.
"""

from __future__ import annotations

import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress

from stead.hosts.host import map_concurrently
from stead.hosts.ring import GOSSIP_TIMEOUT_S
from stead.project import commit
from stead.project.agent_protocol.operations import (
    BeginCutover,
    ExchangeData,
    SettleCutover,
    WithdrawOutcome,
)
from stead.project.agent_protocol.replies import Package
from stead.project.backups.cutover_rules import Outcome
from stead.project.hosts import Host, Hosts
from stead.project.steps import application, removal, restore_settings
from steadlib.cli.console import say
from steadlib.errors import ServiceError, SteadError
from steadlib.polling import poll_until
from supervisor.backups.backup_manifest import StagedBackup
from supervisor.features.projects.services import list_project_groups, select_project_services
from supervisor.fleet.core.project_record import Restore
from supervisor.model.messages.deploy import ListRollouts
from supervisor.model.messages.service import StopService, UnloadService


class Cutover:
    """The client's side of a cutover.

    `command` is the command line that retries the restore. `outcome` is None while the hosts may be
    in different states.
    """

    def __init__(self, hosts: Hosts, command: str) -> None:
        self._hosts = hosts
        self._retry_command = command
        self.id = f"{hosts.project.service}-{secrets.token_hex(4)}"
        self._coordinator = hosts.data_host
        self._other_hosts = [host for host in hosts.connected if host is not self._coordinator]
        # Until `run` is called, nothing has changed, which is the same state as after a rollback.
        self.outcome: Outcome | None = Outcome.ROLLED_BACK

    def run(
        self,
        restore: Restore,
        record_changes: Mapping[str, object],
        staged_backup: StagedBackup,
        package: Package,
        load_command: Sequence[str],
        start_application: Callable[[], None],
    ) -> None:
        """Stop the project, swap in the restored data and settings, and call `start_application`.

        `record_changes` is written to the project record, and is reverted in a rollback.
        `load_command` is the command that a host uses to load the application on its own if this
        process exits after the commit.
        """
        hosts = self._hosts
        coordinator = self._coordinator
        service = hosts.project.service
        is_move = hosts.project_record.data_host != coordinator.id
        self.outcome = None
        try:
            self._begin_on_all_hosts(restore, load_command)
            hosts.update_record(
                data_host=coordinator.id,
                restoring="",  # This restore supersedes one that an older version left unfinished.
                restore=restore,
                rolled_back_restore=None,
                restored_backup=restore.backup,
                unfinished_restore=self._retry_command,
                **record_changes,
            )
            self._stop_services()
            coordinator.say("switching to the restored data")
            old_data_dirs = coordinator.call(ExchangeData(service))
            if not restore.from_environment:
                coordinator.say("restoring the settings")
                restore_settings.restore_all_groups(hosts, staged_backup, package, is_move=is_move)
            start_application()
        except SteadError as error:
            if self._settle() is Outcome.ROLLED_BACK:
                self._explain_rollback(error, staged_backup.commit)
            raise
        except KeyboardInterrupt:
            say(
                "interrupted: the hosts will complete or roll back the restore automatically. "
                f"In either case, finish with: {self._retry_command}"
            )
            raise
        if self._settle() is Outcome.ROLLED_BACK:
            raise self._explain_rollback(
                ServiceError(service, "did not stay ready with the restored data"),
                staged_backup.commit,
            )
        coordinator.say(
            f"the data is restored; the previous data is in {', '.join(old_data_dirs)}"
            if old_data_dirs
            else "the data is restored"
        )

    def _begin_on_all_hosts(self, restore: Restore, load_command: Sequence[str]) -> None:
        """Make each host save the state that it needs to commit or roll back on its own."""
        hosts = self._hosts
        lost_members = [member.member_id for member in removal.find_lost_hosts(hosts).values()]
        for host in (self._coordinator, *self._other_hosts):
            host.call(
                BeginCutover(
                    service=hosts.project.service,
                    name=self.id,
                    by=hosts.user_name,
                    coordinator=self._coordinator.member_id,
                    # A leaving host stays down.
                    load=load_command if host in hosts.configured else [],
                    restore=restore,
                    lost_members=lost_members,
                )
            )

    def _stop_services(self) -> None:
        """Unload the project's services on all hosts.

        On the coordinator, the database servers and the backup job are stopped but stay loaded.
        """
        hosts = self._hosts
        service = hosts.project.service

        def stop(host: Host) -> None:
            for name in select_project_services(service, host.services):
                if host is self._coordinator:
                    host.send(StopService(name=name))
                else:
                    host.send(UnloadService(name=name))
            host.refresh_services()

        if hosts.running:
            say(f"stopping {service}")
        application.unload(hosts)
        map_concurrently(hosts.connected, stop)
        # Wait until the cluster knows that the unloaded service groups have no members left.
        still_loaded = {f"{name}.default" for name in self._coordinator.services}
        unloaded = set(list_project_groups(service)) - still_loaded
        deadline = time.monotonic() + GOSSIP_TIMEOUT_S
        for _ in poll_until(deadline, 0.1):
            rows = self._coordinator.send(ListRollouts()).groups
            if not any(row.group in unloaded and row.members for row in rows):
                break
        else:
            labels = ", ".join(login.label for login in hosts.unreachable)
            raise ServiceError(
                service,
                f"still runs on {labels or 'a host outside the project'}, where this command "
                "cannot stop it; shut that host down, or make it reachable over SSH",
            )

    def _settle(self) -> Outcome:
        """Have the coordinator decide the outcome, then apply it on the other hosts."""
        hosts = self._hosts
        coordinator = self._coordinator
        service = hosts.project.service
        try:
            self.outcome = outcome = coordinator.call(SettleCutover(service), told=coordinator.say)
        except SteadError as error:
            error.cause += "; the hosts will complete or roll back the restore automatically"
            error.next = self._retry_command
            raise
        settled = []
        # Settle departing hosts first, so that an old database starts before its clients.
        for host in sorted(self._other_hosts, key=lambda other: other in hosts.configured):
            # An unreachable host completes or rolls back the cutover on its own.
            with suppress(SteadError):
                settled.append(
                    host.call(SettleCutover(service=service, outcome=outcome), told=host.say)
                )
        if len(settled) == len(self._other_hosts):
            # Every host has applied the outcome, so it no longer needs to be published.
            coordinator.call(WithdrawOutcome(self.id))
            hosts.read_record()
            map_concurrently(hosts.connected, Host.refresh_services)
        return outcome

    def _explain_rollback(self, error: SteadError, backup_commit: str) -> SteadError:
        error.cause = (
            f"{error.data.get('cause', error.cause)}\n"
            "the restore was rolled back: data, settings and services are unchanged"
        )
        error.next = f"fix the problem, then run: {self._retry_command}"
        if backup_commit not in ("", commit.describe_working_tree(self._hosts.project_dir).commit):
            error.next += (
                f"; the backup was made with commit {backup_commit[:7]}, which you can check out "
                "and restore with --force"
            )
        return error
