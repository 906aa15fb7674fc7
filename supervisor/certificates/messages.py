"""Requests and replies for `stead certificate`, which manages a group's TLS certificates.

"Authority" means the ACME certificate authority (CA). Each `Request[T]` is answered with a `T`. Two
requests may share a tag, in which case their fields tell them apart.
"""

from typing import Literal

from msgspec import UNSET, Struct, UnsetType, field

from supervisor.base.control.messages import Duration, GroupRequest, OperatorRole, Request, Revision


class CertificateRow(Struct, kw_only=True):
    """The state of one certificate."""

    group: str
    name: str
    expires: str | None = field(name="ends")  # The expiry date.
    issuer: str
    state: str
    next_step: str = field(name="next")  # A description of the next step.
    warning: str
    # Whether the operator supplied the certificate.
    is_uploaded: bool | UnsetType = field(name="own", default=UNSET)
    in_use: bool | UnsetType = UNSET
    missing: bool | UnsetType = UNSET
    authority: str | UnsetType | None = UNSET  # The CA's ACME directory URL.
    fingerprint: str | UnsetType | None = UNSET
    stage: str | UnsetType = UNSET  # The stage of the last order: wanted, asking, failed or done.


class AuthorityRow(Struct):
    directory: str  # The CA's ACME directory URL.
    trust_anchor: str = field(name="trust")  # The trust anchor for connections to the CA.


class CertificateList(Struct, kw_only=True):
    group: str | UnsetType = UNSET
    rows: list[CertificateRow]
    authority: AuthorityRow | UnsetType = UNSET


class ListCertificates(Request[CertificateList], tag="certificate list"):
    required_role = OperatorRole.VIEW
    group: str = ""


class SealedRequest[Reply](GroupRequest[Reply], kw_only=True):
    """A request that stores a secret of the group. `key` names it, and `body` is encrypted."""

    required_role = OperatorRole.ADMINISTER
    key: str
    body: bytes
    revision: Revision | None = None


class AuthorityChanged(Struct, kw_only=True):
    group: str
    directory: str
    next: str | UnsetType = UNSET  # A suggested command.


class SetAuthority(SealedRequest[AuthorityChanged], tag="certificate authority"):
    directory: str  # The CA's ACME directory URL.
    email: str = ""
    trust: str = ""  # The trust anchor for connections to the CA.
    renew: list[str] = []  # The names of the certificates to renew with this CA.


class StageAuthority(SetAuthority, tag="certificate stage", kw_only=True):
    """A request to store a CA and its certificates under a version, without switching to it."""

    version: int


class RemoveAuthority(GroupRequest[AuthorityChanged], tag="certificate authority"):
    """A request to remove the CA.

    It shares its tag with `SetAuthority`. `directory` must be empty, so that a malformed
    `SetAuthority` request is rejected instead of being decoded as this request.
    """

    required_role = OperatorRole.ADMINISTER
    directory: Literal[""] = ""


class DnsProviderChanged(Struct):
    group: str


class SetDnsProvider(SealedRequest[DnsProviderChanged], tag="certificate dns"):
    pass


class RootCertificate(Struct):
    group: str
    root: str


class GetRootCertificate(GroupRequest[RootCertificate], tag="certificate root"):
    required_role = OperatorRole.VIEW


class OrderCertificates(GroupRequest[CertificateList], tag="certificate add"):
    """A request to order certificates from the CA.

    It shares its tag with `UploadCertificate`. `body` must be absent, so that a malformed upload is
    rejected instead of being decoded as this request.
    """

    required_role = OperatorRole.ADMINISTER
    names: list[str] = []
    wait_s: Duration | None = None
    body: None = None


class UploadCertificate(SealedRequest[CertificateList], tag="certificate add"):
    names: tuple[str]
    ends: float = 0.0  # The expiry as a Unix time.
    issuer: str = ""


class RenewCertificates(GroupRequest[CertificateList], tag="certificate renew"):
    required_role = OperatorRole.OPERATE
    names: list[str] = []
    wait_s: Duration | None = None


class CertificatesRemoved(Struct):
    group: str
    removed: list[str]


class RemoveCertificates(GroupRequest[CertificatesRemoved], tag="certificate remove"):
    required_role = OperatorRole.ADMINISTER
    names: list[str] = []


class CertificateUser(Struct, kw_only=True):
    """A service group that has a domain for which a certificate is valid."""

    group: str
    members: list[str]  # The member IDs of the group's hosts.
    is_isolated: bool  # Whether all members report closed ports, as only isolated services do.


class CertificateHosts(Struct, kw_only=True):
    """The hosts to which a certificate is restricted, by name and by member ID."""

    name: str
    is_restricted: bool
    hosts: list[str]
    members: list[str]
    users: list[CertificateUser]


class CertificateHostsList(Struct, kw_only=True):
    group: str
    rows: list[CertificateHosts]
    older_hosts: list[str] = []  # A client with Stead 0.5.0 requires this key.


class ChangeCertificateHosts(GroupRequest[CertificateHostsList], tag="certificate hosts"):
    """A request to restrict certificates to `hosts`.

    An empty list lifts the restrictions, and None only lists them.
    """

    required_role = OperatorRole.ADMINISTER
    names: list[str] = []
    hosts: list[str] | None = None
