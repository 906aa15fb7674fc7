"""Decide which hosts may form a fleet's ring, and what their setup changes.

A *survey* is what a script has found on a host. All members of a ring have its *ring key*, which is
replaced when a host is expelled. A host keeps the names of its former keys, so those show which
ring it has been in.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from msgspec import Struct

from hart.installed.c_library import parse_version
from stead.hosts import preflight
from stead.hosts.depot_unit import DEPOT_SETTINGS_DIR, DEPOT_UNIT, PRIVATE_OPTION, UNIT_MARK
from steadlib.errors import ConflictError, UnavailableError
from steadlib.linux.needrestart import NEEDRESTART_PATH
from steadlib.version_check import require_supported_version
from supervisor.fleet.core.depot_access import DEPOT_PORT
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.storage.project_paths import JOURNAL_FILE, PROJECTS_DIR, RECORD_FILE

RENEWAL_DAYS: Final = 1800  # This is just under half of the lifetime of the depot's certificate.
PROBED_RELEASE: Final = "stead/probe/0/20000101000000"  # No depot has it.
FIRST_PRIVATE_VERSION: Final = (0, 6)  # Older versions can neither run nor use a private depot.
FIRST_CONVERTING_VERSION: Final = (0, 6)  # It cannot finish a restore of an older version.
ERASE_ADVICE: Final = (
    "remove it from [hosts]; or, to erase it, run stead sup uninstall --purge there"
)
LIVE_UNIT_STATES: Final = ("active", "activating", "deactivating", "reloading")
# This shell script runs on each host. `tell NAME VALUE` prints one fact for `HostSurvey.parse`.
# `depot_unit` is the first line of the depot's unit, which is UNIT_MARK if Stead has written it.
SURVEY_SCRIPT: Final = rf"""{preflight.SURVEY_SCRIPT}
tell hostname "$(uname -n)"
tell keys "$(cd /hab/cache/keys 2>/dev/null && ls | sed -n 's/\.sym\.key$//p' | xargs)"
tell former_keys "$(cd /hab/cache/keys 2>/dev/null && ls | sed -n 's/\.sym\.key\.removed$//p' | xargs)"
tell supervisor "$(systemctl is-active stead 2>/dev/null)"
tell processes "$(ls /hab/sup/default/held 2>/dev/null | grep -v '[.]_format' | head -n 1)"
tell depot "$(systemctl is-active {DEPOT_UNIT} 2>/dev/null)"
tell depot_unit "$(systemctl cat {DEPOT_UNIT} 2>/dev/null | sed -n 2p | sed 's/^$/-/')"
tell depot_build "$(head -n 1 {DEPOT_SETTINGS_DIR}/started 2>/dev/null)"
tell depot_private "$(grep -l -e {PRIVATE_OPTION} {DEPOT_SETTINGS_DIR}/started 2>/dev/null)"
tell restores "$(cd {PROJECTS_DIR} 2>/dev/null && {{ ls */{JOURNAL_FILE}; grep -lE '"(unfinished_restore|restoring)": "[^"]' */{RECORD_FILE}; }} 2>/dev/null | cut -d/ -f1 | xargs)"
tell nft "$({preflight.FIND_NFT_SCRIPT})"
tell needrestart "$(test -e {NEEDRESTART_PATH} || echo missing)"
tell certificate "$(find {DEPOT_SETTINGS_DIR}/tls.pem -mtime -{RENEWAL_DAYS} 2>/dev/null)"
"""  # noqa: E501


class HostSurvey(Struct, frozen=True, kw_only=True):
    """The facts that `SURVEY_SCRIPT` reads from a host, without changing anything."""

    system: preflight.Survey
    hostname: str = ""  # This is the name that the host has, or will have, in the ring.
    ring_keys: frozenset[str] = frozenset()  # Each name is RING-REVISION.
    former_ring_keys: frozenset[str] = frozenset()  # These were replaced, or erased by a removal.
    runs_supervisor: bool = False
    may_run_services: bool = False  # They can outlast their supervisor, and even its unit.
    runs_depot: bool = False
    has_foreign_depot: bool = False  # Whether it has a depot that `stead apply` has not set up.
    has_own_depot: bool = False
    depot_build: str = ""  # The build of Stead with which that depot was last started.
    has_private_depot: bool = False
    has_fresh_certificate: bool = False
    has_nft: bool = False
    lacks_needrestart_exemption: bool = False
    restoring_projects: frozenset[str] = frozenset()  # Those that Stead 0.5.0 has begun to restore.

    @classmethod
    def parse(cls, output: str) -> HostSurvey:
        facts = preflight.parse_facts(output)
        unit_state = facts.get("supervisor", "")
        has_failed_with_processes = unit_state == "failed" and bool(facts.get("processes"))
        return cls(
            system=preflight.Survey.parse(output),
            hostname=facts.get("hostname", ""),
            ring_keys=frozenset(facts.get("keys", "").split()),
            former_ring_keys=frozenset(facts.get("former_keys", "").split()),
            runs_supervisor=unit_state == "active",
            may_run_services=unit_state in LIVE_UNIT_STATES or has_failed_with_processes,
            runs_depot=facts.get("depot") == "active",
            has_foreign_depot=facts.get("depot_unit", "") not in ("", UNIT_MARK),
            has_own_depot=facts.get("depot_unit") == UNIT_MARK,
            depot_build=facts.get("depot_build", ""),
            has_private_depot=bool(facts.get("depot_private")),
            has_fresh_certificate=bool(facts.get("certificate")),
            has_nft=bool(facts.get("nft")),
            lacks_needrestart_exemption=bool(facts.get("needrestart")),
            restoring_projects=frozenset(facts.get("restores", "").split()),
        )

    @property
    def supports_private_depot(self) -> bool:
        return parse_version(self.system.stead_version) >= FIRST_PRIVATE_VERSION

    @property
    def known_ring_keys(self) -> frozenset[str]:
        return self.ring_keys | self.former_ring_keys

    @property
    def is_standalone(self) -> bool:
        """Whether its supervisor was set up by hand, and has never had a ring key."""
        return not self.known_ring_keys and (self.runs_supervisor or bool(self.system.services))

    def is_in_ring(self, ring: str) -> bool:
        return any(key.rpartition("-")[0] == ring for key in self.ring_keys)


def check_versions(surveys: Mapping[str, HostSurvey]) -> None:
    for host, survey in surveys.items():
        require_supported_version(host, survey.system.stead_version)
        is_old = parse_version(survey.system.stead_version) < FIRST_CONVERTING_VERSION
        if is_old and survey.restoring_projects:
            raise ConflictError(
                host,
                f"has an unfinished restore of {min(survey.restoring_projects)}, which cannot be "
                "finished after an upgrade",
                next="repeat that stead restore with Stead 0.5.0",
            )


def check_membership(
    ring: str, surveys: Mapping[str, HostSurvey], *, admits_standalone: bool = False
) -> None:
    """Raise ConflictError unless every host is unused or belongs to the same ring of this name."""
    members = {host: survey.known_ring_keys for host, survey in surveys.items() if survey.ring_keys}
    for host, survey in surveys.items():
        if others := {key.rpartition("-")[0] for key in survey.ring_keys} - {ring}:
            raise ConflictError(
                host, f"belongs to the ring {min(others)}, not {ring}", next=ERASE_ADVICE
            )
        if admits_standalone and survey.is_standalone:
            continue
        services = set(survey.system.services)
        if survey.former_ring_keys:  # A removal may have stopped the host before these two.
            services -= {NETWORK_SERVICE, WEB_SERVER}
        if not survey.ring_keys and (survey.runs_supervisor or services):
            raise ConflictError(
                host, f"has a supervisor outside the ring {ring}", next=ERASE_ADVICE
            )
    for host, keys in members.items():
        # The hosts of one ring have had a revision of its key in common.
        if strangers := [other for other in members if keys.isdisjoint(members[other])]:
            raise ConflictError(
                f"{host} and {strangers[0]}",
                f"belong to different rings that are both named {ring}",
                next=f"find the host that stead ring members does not list, and {ERASE_ADVICE}",
            )


def check_removed_hosts(ring: str, surveys: Mapping[str, HostSurvey]) -> None:
    """Raise ConflictError if a host was removed from another ring, whose state it still has."""
    members = [survey for survey in surveys.values() if survey.ring_keys]
    known_keys = {key for survey in members for key in survey.known_ring_keys}
    for host, survey in surveys.items():
        was_removed = bool(survey.former_ring_keys) and not survey.ring_keys
        if was_removed and survey.former_ring_keys.isdisjoint(known_keys):
            cause = f"was removed from a ring that no reachable host of {ring} has been in"
            raise ConflictError(host, cause, next=ERASE_ADVICE)


def list_hosts_with_replaced_keys(surveys: Mapping[str, HostSurvey]) -> list[str]:
    """Return the hosts that were absent or expelled when the ring replaced its key."""
    members = {host: survey for host, survey in surveys.items() if survey.ring_keys}
    # A host that was removed and has returned may have erased a key that it has again.
    replaced_keys = {
        key for survey in members.values() for key in survey.former_ring_keys - survey.ring_keys
    }
    return [host for host, survey in members.items() if survey.ring_keys <= replaced_keys]


def check_replaced_keys(surveys: Mapping[str, HostSurvey]) -> None:
    """Raise ConflictError if a host runs with a replaced key. A stopped one gets the new key."""
    for host in list_hosts_with_replaced_keys(surveys):
        if surveys[host].runs_supervisor:
            raise ConflictError(
                host,
                "runs with a ring key that has been replaced, so it may have been expelled",
                next="if you trust it, run systemctl stop stead there, and apply the file again; "
                "otherwise, remove it from [hosts]",
            )


def check_depot_host(host: str, survey: HostSurvey) -> None:
    is_port_taken = DEPOT_PORT in survey.system.listening_ports and not survey.runs_depot
    if survey.has_foreign_depot or is_port_taken:
        raise ConflictError(
            host,
            f"has a depot, or another program on port {DEPOT_PORT}, that this file has not set up",
            next="give the role depot to another host, or set depot in [fleet] to that depot's URL",
        )


def refuse_second_ring(ring: str, possible_members: Collection[str]) -> None:
    """Refuse to begin a ring while a host that may already hold its state cannot be asked."""
    if possible_members:
        raise UnavailableError(
            ", ".join(possible_members),
            f"cannot be reached over SSH, and no other host has the state of the ring {ring}; "
            "continuing could create a second ring",
            next="restore access; or, if the host is new or permanently lost, remove its line",
        )


def describe_setup(ring: str, survey: HostSurvey, release: str, *, is_depot: bool) -> list[str]:
    """Return the steps that a host needs. `release` is the newest available release of Stead."""
    steps = []
    if not survey.system.stead_release:
        steps.append("install Stead")
    elif survey.system.stead_release < release:
        steps.append(f"upgrade Stead to release {release}")
    if not survey.ring_keys:
        steps.append(f"join the ring {ring}")
    elif not survey.runs_supervisor:
        steps.append("start the supervisor")
    elif survey.lacks_needrestart_exemption:  # Starting the supervisor also writes it.
        steps.append("exempt Stead from needrestart")
    if is_depot and not survey.runs_depot:
        steps.append(f"start the depot on port {DEPOT_PORT}")
    if is_depot and survey.has_own_depot and not survey.has_private_depot:
        steps.append("make the depot private")
    return steps
