"""Carry out the steps of a fleet's plan, in their order, and nothing else.

Every write of `stead apply` to the ring is made here. The first error ends the run. Each step
follows from the ring's state, so the plan of the next command has whatever remains.

Most steps prepare the *revision*, the published version of the file, or check its outcome. A
secret's *readers* are the hosts that can decrypt it. A `LoginStep` needs SSH, so the target, the
place where the fleet runs, carries it out.
"""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Sequence
from contextlib import suppress
from typing import assert_never

from msgspec.structs import replace

from stead.apply.confirmation import confirm
from stead.apply.final_checks import await_operators, check_requirements, check_visits
from stead.apply.group_validation import stage_configs
from stead.apply.options import ApplyOptions
from stead.apply.progress_log import ProgressLog
from stead.apply.project_backups import run_backup_step
from stead.apply.restoring import run_restore
from stead.apply.revision_wait import await_revision, explain_failure
from stead.apply.secret_requests import SecretRunner
from stead.apply.service_adoption import take_over
from stead.apply.site_rules import change_proxy_settings, change_rules
from stead.apply.target import Target
from stead.plan import plan_steps
from stead.plan.fleet_plan import FleetPlan
from stead.plan.lines import plan_risk
from stead.plan.plan_steps import CertificateStep, CheckStep, LoginStep, SecretStep, Step
from steadlib.cli.console import say, warn
from steadlib.errors import ConflictError, SteadError, UnavailableError, joined
from steadlib.listing import summarize_names
from supervisor.client.login_name import get_login_name
from supervisor.client.sealing import fetch_named_readers, seal_value
from supervisor.fleet.core.apply_outcome import judge
from supervisor.fleet.core.owners import describe_revision
from supervisor.fleet.messages import FleetStatus, GetFleet, PublishFleet
from supervisor.model.messages.file import UploadFile
from supervisor.model.messages.host_file import RestoreDocument
lazy from supervisor.ring.lock.replacement import replace_operators


class Executor:
    """One run of a plan. `revision` and `status` have the results of the steps so far."""

    def __init__(self, target: Target, plan: FleetPlan, options: ApplyOptions) -> None:
        self._target, self._ring, self._plan, self._options = target, target.ring, plan, options
        self._log = ProgressLog()
        self._secrets: SecretRunner | None = None
        self.revision = plan.state.fleet.revision
        self.status: FleetStatus | None = None

    def run(self) -> None:
        for step in self._plan.steps:
            self.run_step(step)

    def run_step(self, step: Step) -> None:
        if isinstance(step, plan_steps.PreliminaryStep):
            self._prepare(step)
        elif isinstance(step, SecretStep):
            self._change_secrets(step)
        elif isinstance(step, CertificateStep):
            with self._log.running(*step.lines):
                self._change_certificates(step)
        elif isinstance(step, plan_steps.RestoreGroupFiles):
            with self._log.running(*step.lines):
                self._restore_files(step)
        elif isinstance(step, plan_steps.ChangeProxySettings):
            change_proxy_settings(self._ring, step.table, waits=step.waits)
        elif isinstance(step, LoginStep):
            assert self._target.logins is not None
            self._target.logins.run(step)
        elif isinstance(step, plan_steps.PublishRevision):
            self._publish(step)
        elif isinstance(step, plan_steps.BackupStep):
            with self._log.running(*step.lines):
                run_backup_step(self._ring, step)
        elif isinstance(step, CheckStep):
            self._check(step)
        elif isinstance(step, plan_steps.DeleteOldBuilds):
            self._delete_builds(step)
        elif isinstance(step, plan_steps.FinishCloudStack):
            assert self._target.stack is not None
            self._target.stack.finish()
        else:
            assert_never(step)

    def _prepare(self, step: plan_steps.PreliminaryStep) -> None:
        if isinstance(step, plan_steps.TakeOverServices):
            take_over(self._ring, step)
        elif isinstance(step, plan_steps.ChangeOperators):
            self._change_operators(step)
        else:
            change_rules(self._ring, step.rules)

    def _change_operators(self, step: plan_steps.ChangeOperators) -> None:
        def review(effects: Sequence[str]) -> None:
            """Have the user confirm the consequences that only the ring's draft shows."""
            known = {line.reason for line in step.lines}
            texts = (text for text in effects if text not in known)
            if lines := [plan_risk("the new lock", text) for text in texts]:
                for line in lines:
                    say(f"{line}: {line.reason}")
                if not self._options.yes:
                    confirm(lines, can_prompt=self._options.can_prompt)

        # The next plan has `AwaitOperators` if a host has not confirmed the list.
        replace_operators(self._ring.send, step.operators, review)

    def _change_secrets(self, step: SecretStep) -> None:
        if self._secrets is None:  # The runner keeps the new values from one step to the next.
            self._secrets = SecretRunner(self._ring, step.secrets, self._log)
        match step:
            case plan_steps.StoreSecrets():
                self._secrets.prepare(can_prompt=self._options.can_prompt)
            case plan_steps.GrantSecretAccess():
                self._secrets.grant_access()
            case plan_steps.AwaitSecretReaders():
                self._secrets.await_readers()
            case plan_steps.RemoveSecretAccess():
                self._secrets.remove_access()
            case _:
                assert_never(step)

    def _change_certificates(self, step: CertificateStep) -> None:
        match step:
            case plan_steps.DiscardCertificates():
                from stead.hosts.certificates import discard_secrets  # This import is slow.

                discard_secrets(self._ring, step.lost_keys, step.stored_keys)
            case plan_steps.ShareCertificate():
                self._ring.send_to(step.member_id, step.request)
            case plan_steps.SetCertificateAuthority():
                self._ring.choose_certificate_authority(step.member_id, step.choice)
            case plan_steps.StageCertificateAuthority():
                try:
                    self._ring.choose_certificate_authority(step.member_id, step.choice)
                except UnavailableError as error:
                    error.next = "check DNS, port 80 and certificates in [fleet]"
                    raise
            case _:
                assert_never(step)

    def _restore_files(self, step: plan_steps.RestoreGroupFiles) -> None:
        ring, group = self._ring, step.group
        for name, content in step.files.items():
            ring.send(UploadFile(group=group, name=name, data=b64decode(content), wait_s=0))
        # A certificate's secret can only be stored while no document describes it.
        for key, value in step.secrets.items():
            readers = fetch_named_readers(ring.send, group, key, step.readers)
            ring.send(seal_value(key, value, readers, by=get_login_name(), at=step.stamp))
        for name, body in step.documents.items():
            with suppress(ConflictError):  # An interrupted command has restored it.
                ring.send(RestoreDocument(key=f"group/{group}/{name}", body=b64decode(body)))

    def _publish(self, step: plan_steps.PublishRevision) -> None:
        clone = self._options.clone
        request = PublishFleet(
            declaration=step.declaration,
            expected_revision=step.expected_revision,
            summary=summarize_names(list(map(str, self._plan.list_lines()))),
            checkout=clone.checkout if clone is not None else None,
            groups=step.groups,
            retry=step.retry,
            successors=step.successors,
            project_command=self._options.command,
        )
        if self._options.author:
            request = replace(request, by=self._options.author)
        if step.restore is None:
            stage_configs(self._ring, step.new_configs)
            self.revision = self._ring.send(request)
        else:
            stage_configs(self._ring.on(step.restore.lead.host), step.new_configs)
            with explain_failure(self._ring, self._plan.state.facts.now):
                run_restore(self._ring, step.restore, request)
            self.revision = self._ring.on(step.restore.lead.host).send(GetFleet()).revision
        if step.declaration.services and self._target.logins is not None:
            self._target.logins.record_hosts()
        if self.revision != step.expected_revision:
            say(f"published revision {self.revision}")

    def _check(self, step: CheckStep) -> None:
        if self._target.logins is not None:
            self._target.logins.release_hosts()
        match step:
            case plan_steps.AwaitHosts():
                since = self._plan.state.facts.now
                await_revision(self._ring, self.revision, step.wait_s, since=since)
            case plan_steps.RefuseRolledBackGroups():
                subject = describe_revision(self._ring.owner, self.revision)
                if error := judge(subject, list(step.findings), lasted_s=0).build_error(0):
                    raise error
            case plan_steps.ReportFailedHosts():
                raise joined(step.errors)
            case plan_steps.CheckRequirements():
                self.status = check_requirements(self._ring, step.fleet, self.revision, step.wait_s)
            case plan_steps.VisitFromOutside():
                assert self.status is not None
                check_visits(self._ring, self.status, self.revision, is_first=step.is_first)
            case plan_steps.AwaitOperators():
                await_operators(self._ring)
            case _:
                assert_never(step)

    def _delete_builds(self, step: plan_steps.DeleteOldBuilds) -> None:
        depot = self._target.machines.own_depot
        assert depot is not None
        if self._target.logins is not None:
            self._target.logins.lock_hosts_again()
        try:
            depot.delete(step.releases)
        except SteadError as error:
            warn(f"old releases stay in the depot: {error}")
