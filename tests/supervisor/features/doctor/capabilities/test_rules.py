"""Tests of comparing a host's capabilities with the requirements of its services."""

import pytest

from supervisor.base.finding import FindingLevel
from supervisor.features.doctor.capabilities.messages import HostCapabilities
from supervisor.features.doctor.capabilities.rules import Requirements, compare
from supervisor.model.messages.service_status import ServiceRow

WEB = ServiceRow(service="web", state="ready")
# `less` lists the requested restrictions that the host could not apply.
LIMITED = ServiceRow(service="web", state="ready", less=["no memory limit: no cgroups"])
NO_CGROUPS = dict.fromkeys(("pids", "memory", "cpu"), "no cgroups")


@pytest.mark.parametrize(
    ("host", "requested", "failed_checks"),
    [
        ({}, {}, []),
        ({"missing_limits": {}}, {"services": [WEB]}, []),
        # By default, a host reserves memory for itself, which requires cgroups.
        ({"missing_limits": NO_CGROUPS}, {}, ["limits"]),
        ({"missing_limits": NO_CGROUPS, "reserves_memory": False}, {}, []),
        # One finding is for the reservation, and one for the service's limit.
        ({"missing_limits": NO_CGROUPS}, {"services": [LIMITED]}, ["limits", "limits"]),
        ({}, {"services": [LIMITED]}, ["limits"]),
        ({"services_outside_reserve": ["web"]}, {"services": [WEB]}, ["limits"]),
        ({"services_outside_reserve": ["web"], "reserves_memory": False}, {"services": [WEB]}, []),
        # Under SELinux, systemd cannot start a program labeled default_t.
        ({"selinux": "enforcing", "program_label": "default_t"}, {}, ["SELinux"]),
        ({"selinux": "enforcing", "program_label": "bin_t"}, {}, []),
        ({"selinux": "permissive", "program_label": "default_t"}, {}, []),
        ({"needrestart_applies": True}, {}, ["needrestart"]),
        ({"needrestart_applies": False}, {}, []),
        ({"is_reboot_due": True}, {}, ["updates"]),
        ({"replaced_libraries": {"web": "libc.so.6"}}, {"services": [WEB]}, ["updates"]),
        ({"replaced_libraries": {"other": "libc.so.6"}}, {"services": [WEB]}, []),
        ({"address": "1.2.3.4"}, {"needs_private_network": True}, ["network"]),
        ({"address": "1.2.3.4"}, {}, []),
        ({"address": "10.0.0.4"}, {"needs_private_network": True}, []),
        # The shared address space 100.64.0.0/10 counts as private.
        ({"address": "100.64.0.4"}, {"needs_private_network": True}, []),
    ],
)
def test_only_unmet_requirements_are_reported(host, requested, failed_checks) -> None:
    findings = compare(HostCapabilities(**host), Requirements(**requested))
    failures = [finding for finding in findings if finding.level is not FindingLevel.OK]
    assert [finding.check for finding in failures] == failed_checks
    assert all(finding.impact and finding.fix for finding in failures)
