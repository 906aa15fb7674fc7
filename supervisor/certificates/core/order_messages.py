"""The JSON lines exchanged between the supervisor and the certificate order process."""

from msgspec import Struct, field

from supervisor.certificates.core.documents import StoredCertificate


class AccountBinding(Struct):
    """An external account binding (RFC 8555, 7.3.4)."""

    kid: str
    key: str


class Account(Struct, kw_only=True, omit_defaults=True, frozen=True):
    """An account at a certificate authority (CA). A new account has no key and no URI.

    For the group's own CA, `key` and `certificate` are those of the CA.
    """

    key: str = ""
    uri: str = ""
    certificate: str = ""
    binding: AccountBinding | None = None


class OrderRequest(Struct, kw_only=True):
    """A request to order a certificate for `name` or to ask when to renew `renewal_of`.

    `renewal_of` is a certificate chain.
    """

    directory: str  # The URL of the CA's ACME directory, or "internal" for the group's own CA.
    # The path of the certificate that identifies the CA's server.
    trust_anchor_path: str = field(name="trust", default="")
    account: Account = Account()
    email: str = ""
    name: str = ""
    renewal_of: str = ""
    now: float = 0.0
    # The DNS provider's settings, validated by the provider.
    dns_settings: dict[str, object] = field(name="dns", default_factory=dict)
    dns_programs: list[str] = []  # The programs that this host allows as DNS providers.


class OrderFailure(Struct):
    """The reason why an order failed.

    problems.py lists the values of `type`. `next` is advice for the operator. `retry_after` and
    `date` are HTTP response headers.
    """

    type: str
    detail: str
    next: str = ""
    retry_after: str = ""
    date: str = ""


class RenewalTime(Struct):
    # The Unix time at which to renew, or 0 if the CA offers no renewal information.
    renew_at: float = field(name="at")
    retry_s: float  # The time after which the CA should be asked again.


class OrderEvent(Struct, kw_only=True, omit_defaults=True):
    """One line of output from the order process. Exactly one field is set."""

    account: Account | None = None  # A newly registered account.
    # The challenge responses that all hosts must serve.
    challenge_responses: dict[str, str] | None = field(name="answers", default=None)
    warning: str | None = None
    certificate: StoredCertificate | None = None
    error: OrderFailure | None = None
    renewal: RenewalTime | None = None
