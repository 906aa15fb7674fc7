"""Order and renew certificates in the background, and protect their secrets."""

from collections.abc import Iterator

from steadlib.errors import ConflictError
from supervisor.api.feature_hooks import FeatureHooks, SecretAction
from supervisor.api.host import Host
from supervisor.base.part import HostPart
from supervisor.certificates import account
from supervisor.certificates.certificate_watch import CertificateWatch
from supervisor.certificates.core.documents import (
    ACCOUNT_SECRET,
    DNS_SECRET,
    find_managing_command,
)
from supervisor.certificates.keeper import CertificateKeeper


class CertificateHooks(FeatureHooks):
    def create_parts(self, host: Host) -> Iterator[HostPart]:
        yield CertificateKeeper(host)
        yield CertificateWatch(host)

    def check_secret_action(self, host: Host, group: str, name: str, action: SecretAction) -> None:
        subject = f"secret {name} of {group}"
        if action == "reuse readers":
            if name == ACCOUNT_SECRET:
                # This raises DeniedError if the readers differ from those that an operator chose.
                account.load_trusted_account(host, group)
        elif action == "apply":
            if command := find_managing_command(host.records, group, name):
                raise ConflictError(
                    subject,
                    "is managed with the group's certificates; changing it would stop their "
                    "renewal",
                    next=command,
                )
        elif name in (ACCOUNT_SECRET, DNS_SECRET) and find_managing_command(
            host.records, group, name
        ):
            raise ConflictError(
                subject,
                "is required to renew the group's certificates",
                next=f"stead certificate authority {group} none",
            )
