"""Find, install and test `nft`, with which a host closes the ports of isolated services.

It comes from the host's distribution, which matches it to its kernel and its SELinux policy, and
supplies its security updates.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from stead.hosts.ssh import Ssh
from steadlib.errors import ConflictError, ErrorCode, SteadError

# This fails if the kernel lacks nftables, or if root may not use it, as in some containers.
TEST_SCRIPT: Final = 'PATH="$PATH:/usr/sbin:/sbin"; nft list tables'
# Installing the package neither enables nor starts nftables.service, which would flush all rules.
# A new host may have no package lists, and cloud-init may hold their lock, which APT cannot await.
INSTALL_SCRIPT: Final = r"""
export PATH="$PATH:/usr/sbin:/sbin" DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
if command -v apt-get; then
  apt="apt-get -qqy -o DPkg::Lock::Timeout=120 -o Acquire::http::Timeout=15 -o Acquire::Retries=0"
  add() { $apt install --reinstall --no-install-recommends --no-remove nftables; }
  add 2>/dev/null && exit
  for attempt in $(seq 24); do
    errors=$(LC_ALL=C $apt update 2>&1)
    case $errors in *lists/lock*) sleep 5 ;; *) break ;; esac
  done
  add || { echo "$errors" | head -n 1 >&2; exit 1; }
elif command -v dnf; then
  dnf -qy --setopt=install_weak_deps=False --setopt=timeout=15 --setopt=retries=2 install nftables
else
  echo "the host has neither apt-get nor dnf" >&2
  exit 1
fi
"""
INSTALL_STEP: Final = "install the package nftables, to close ports"


class Fault(Struct, frozen=True):
    """Why a host cannot close ports, and what helps."""

    cause: str
    advice: str

    def build_refusal(self, subject: str, opt_out: str, **data: object) -> ConflictError:
        """Return the error that keeps services from starting there. `opt_out` says what to set."""
        return ConflictError(
            subject,
            f"would have open ports, because {self.cause}",
            next=f"{self.advice}; or, to run without isolation and with open ports, set {opt_out}",
            error_code=ErrorCode.NO_FIREWALL,
            **data,
        )


def _try_script(ssh: Ssh, script: str) -> str:
    """Run a script, and return why it has failed, or "". Raise the errors of the connection."""
    try:
        ssh.run(f'({script}) || {{ echo "exit code $?" >&2; exit 1; }}')
    except SteadError as error:
        if "exit_code" not in error.data:
            raise
        return error.cause
    return ""


def prepare(ssh: Ssh, *, is_missing: bool) -> Fault | None:
    """Install the package if it is missing, and return why the host cannot close ports, if so."""
    label = ssh.login.label
    if is_missing and (error := _try_script(ssh, INSTALL_SCRIPT)):
        return Fault(
            f"nftables cannot be installed on {label} ({error})",
            "install the package nftables on that host, and run the command again",
        )
    if error := find_fault(ssh):
        return Fault(
            f"nftables does not work on {label} ({error})",
            "use a host whose kernel provides nf_tables",
        )
    return None


def find_fault(ssh: Ssh) -> str:
    """Return why `nft` does not work on a host, or ""."""
    return _try_script(ssh, TEST_SCRIPT)
