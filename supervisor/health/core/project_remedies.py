"""Choose the remedies that the status and the alerts of a project suggest for its hosts.

A project's user works in its directory, and reaches each host at the SSH *login* that the
declaration has. An *observation* is one thing that is wrong.
"""

from __future__ import annotations

import re
import shlex
from typing import Final

from msgspec.structs import replace

from supervisor.fleet.core.owners import name_application
from supervisor.health.core.evidence import CheckReport, Evidence
from supervisor.health.core.observations import Observation, ProblemKind
from supervisor.health.symptoms.core.crash_and_error_rules import PORT_TOPIC

LIST_FILES: Final = 'sudo sh -c "du -ahx -t 50M /hab/svc/*/data /hab /" | sort -h | tail -n 30'
LIST_PROCESSES: Final = "ps -eo rss,user,args --sort=-rss | head"
OPEN_PORT_SCRIPTS: Final = {
    "ufw": "sudo ufw allow {port}/tcp",
    "firewalld": "sudo firewall-cmd --permanent --add-port={port}/tcp && "
    "sudo firewall-cmd --reload",
}
LOSS_ADVICE: Final = (
    "start or reconnect the host; or, if it is permanently lost, remove it from DNS"
)


def format_ssh_command(login: str, script: str) -> str:
    """Format a remote command. It gets a terminal, on which sudo can ask for a password."""
    destination = shlex.quote(f"ssh://{login}" if ":" in login else login)
    if login.startswith("root@"):
        script = script.replace("sudo ", "")
    return f"ssh -t {destination} {shlex.quote(script)}"


class ProjectRemedies:
    def __init__(self, evidence: Evidence) -> None:
        self._evidence, declaration = evidence, evidence.declaration
        # An @ at the start of a key marks an SSH alias.
        logins = {host.member_id: key.removeprefix("@") for key, host in declaration.hosts.items()}
        self._hosts = {host.label: host for host in evidence.hosts if host.member_id in logins}
        self._logins = {label: logins[host.member_id] for label, host in self._hosts.items()}

    def apply(self, observation: Observation) -> Observation:
        if observation.host not in self._logins:
            return observation
        return replace(observation, next_step=self._choose(observation) or observation.next_step)

    def _choose(self, observation: Observation) -> str:
        login = self._logins[observation.host]
        if observation.kind is ProblemKind.HOST_LOST:
            return self._advise_on_loss(observation)
        if observation.kind is ProblemKind.DISK_FULL:
            command = format_ssh_command(login, LIST_FILES)
            return f"delete large files or enlarge the disk; to list them: {command}"
        if observation.kind is ProblemKind.LOW_MEMORY:
            command = format_ssh_command(login, LIST_PROCESSES)
            return f"stop the largest processes or add memory; to list them: {command}"
        return self._advise_on_port(observation) if observation.incident_topic == PORT_TOPIC else ""

    def _advise_on_loss(self, observation: Observation) -> str:
        declaration, label = self._evidence.declaration, observation.host
        symptoms = (item for item in self._evidence.symptoms if item.may_be_partitioned)
        if any(symptom.key == observation.incident_key for symptom in symptoms):
            # The other hosts may still be serving, in which case a restore would discard data.
            return "check which hosts are cut off: stead ring members"
        services = set(declaration.list_services(self._hosts[label].roles))
        if services <= {name_application(declaration.owner)}:
            command = f"stead host remove {shlex.quote(self._logins[label])}"
            return f"{LOSS_ADVICE} and from the project: {command}"
        survivors = [name for name, host in self._hosts.items() if host.is_reachable]
        options = "".join(f" --host {shlex.quote(self._logins[name])}" for name in survivors)
        return f"{LOSS_ADVICE} and restore the last backup: stead restore{options}"

    def _advise_on_port(self, observation: Observation) -> str:
        member_id = self._hosts[observation.host].member_id
        firewall = self._evidence.reports.get(member_id, CheckReport()).firewall
        port = re.search(r"\bport (\d+)", observation.reason)
        if port is None or firewall not in OPEN_PORT_SCRIPTS:
            return ""
        script = OPEN_PORT_SCRIPTS[firewall].format(port=port[1])
        command = format_ssh_command(self._logins[observation.host], script)
        return f"allow TCP port {port[1]} in the provider's firewall and in {firewall}: {command}"
