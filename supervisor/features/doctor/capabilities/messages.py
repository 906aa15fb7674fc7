"""Messages that describe what a host can enforce and provide."""

from msgspec import Struct

from supervisor.base.control.messages import OperatorRole, Request


class Firewall(Struct, kw_only=True):
    """An active host firewall."""

    name: str  # "ufw" or "firewalld".


class HostCapabilities(Struct, kw_only=True):
    """The properties of a host that decide whether a requested setting is in force."""

    # The limits that cannot be enforced, each with its reason, or None if they are unknown.
    missing_limits: dict[str, str] | None = None
    reserves_memory: bool = True  # False if the operator has turned the memory reserve off.
    services_outside_reserve: list[str] = []  # These started before the reserve existed.
    has_bubblewrap: bool = False  # Builds need this program for their sandbox.
    selinux: str = ""  # "enforcing", "permissive", or empty if SELinux is disabled.
    program_label: str = ""  # The SELinux type of the program that the systemd unit starts.
    has_apparmor: bool = False
    restricts_user_namespaces: bool = False  # Whether only root may create them.
    # Whether needrestart may restart the systemd unit, or None if either does not exist.
    needrestart_applies: bool | None = None
    firewall: Firewall | None = None
    c_library: str | None = None  # The version of glibc.
    cxx_library: str | None = None  # The GLIBCXX version of libstdc++.
    address: str = ""  # The IP address at which other hosts reach this host's services.
    depot_url: str = ""  # The supervisor's default depot, if one is configured.
    depot_authority: str = ""  # The PEM certificate of that depot's private CA.
    is_reboot_due: bool = False
    # For each service that uses a system library which has since been replaced, that library.
    replaced_libraries: dict[str, str] = {}


class GetCapabilities(Request[HostCapabilities], tag="capabilities"):
    required_role = OperatorRole.VIEW
