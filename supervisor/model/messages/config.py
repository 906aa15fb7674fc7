"""Messages that change the configuration and the secrets of a service group.

The operator's command sends a `GroupRequest[T]` to a supervisor, which responds with a `T`. A
secret is encrypted for a chosen set of hosts, which are called its readers. A `version` numbers the
group's configurations, whereas a `revision` numbers the stored values of one secret.
"""

from collections.abc import Sequence
from typing import Any

from msgspec import UNSET, Struct, UnsetType, field

from steadlib.limits import COMMAND_WAIT_S
from supervisor.base.control.messages import Duration, GroupRequest, OperatorRole, Revision
from supervisor.model.messages.config_view import KeyChange
from supervisor.model.messages.deploy import RolloutStatus


class ServiceEffect(Struct):
    """The effect of a configuration change on one service of the responding host."""

    service: str
    effect: str  # The resulting action, such as "restart" or "reconfigure".
    reason: str = field(name="because")  # The reason for that action.
    changed: list[KeyChange]


class MemberFailure(Struct):
    """A member that could not apply a configuration, and the reason."""

    member: str
    reason: str = field(name="because")


class ConfigResult(Struct, kw_only=True):
    """The result of a configuration change.

    The optional fields depend on the kind of change:

    - A change that starts a rollout sets `rollout`.
    - An update of an existing secret sets `secret`, `services` and `hosts`, as a list of names.
      If the request waited, it also sets `accepted` and `rendered`.
    - Any other change, also one with a rollout, sets `hosts` to the number of members if the
      request waited. It then also sets `accepted`, `rendered`, `failed`, `superseded` and
      `awaited_members`.
    """

    group: str
    version: int
    effects: list[ServiceEffect]
    applied: bool  # False for a dry run.
    changed: bool
    # The rollout that applies the configuration.
    rollout: RolloutStatus | UnsetType = field(name="change", default=UNSET)
    secret: str | UnsetType = UNSET  # The key of the updated secret.
    services: list[str] | UnsetType = UNSET  # The services on this host that use the secret.
    hosts: int | list[str] | UnsetType = UNSET
    accepted: int | UnsetType = UNSET  # The number of members for which the version is valid.
    rendered: int | UnsetType = UNSET  # The number of members that are running with it.
    failed: list[MemberFailure] | UnsetType = UNSET
    superseded: list[str] | UnsetType = UNSET  # The members that already have a newer version.
    # The members that have not reported an outcome.
    awaited_members: list[str] | UnsetType = field(name="silent", default=UNSET)


class FormField(Struct, frozen=True, kw_only=True):
    """One input field of the configuration form in the web UI."""

    key: str  # The key in dotted notation.
    kind: str
    text: str  # The value, or "" if it is hidden or not set.
    hidden: bool
    description: str
    rules: str  # A human-readable description of the type and its bounds.
    choices: Sequence[str]


class ConfigForm(Struct, kw_only=True):
    """The configuration into which a group's next change will be merged."""

    member: str  # The member ID of the responding host.
    version: int | None
    # The value to pass as `ApplyConfig.expected_version`.
    expected_version: int = field(name="expect")
    config: dict[str, Any]
    toml: str | None = None  # The same values as TOML, which preserves the type of dates.
    group_keys: list[str] = field(name="own")  # The displayed keys that the group itself sets.
    fields: list[FormField] | None  # None if the package has no schema.
    notice: str | None


class SecretRecipients(Struct, kw_only=True):
    """The hosts for which the client must encrypt a secret."""

    group: str = ""
    readers: list[str]  # Public keys in hexadecimal.
    hosts: list[str]  # Human-readable descriptions of the readers.
    revision: int  # The revision of the secret's record.


class StoredSecret(Struct):
    key: str
    hosts: list[str]  # Human-readable descriptions of the hosts that can read the secret.
    by: str  # The user who stored the secret.
    members: list[str] = []  # The readers' member IDs.

    def is_readable_by(self, member_id: str) -> bool:
        return member_id in self.members


class SecretReaders(Struct):
    """A group's secrets and the hosts that can read them."""

    group: str
    rows: list[StoredSecret]
    # The secrets that a removed reader has seen, and that should be replaced.
    keys_to_rotate: list[str] = field(name="rotate")
    rules: str  # The text of the group's rules for granting hosts access to its secrets.


class ConfigChange(GroupRequest[ConfigResult], kw_only=True):
    """The base class of the requests that change a configuration."""

    required_role = OperatorRole.OPERATE
    # The operator's reason, which is recorded in the history.
    operator_reason: str = field(name="why", default="")
    dry_run: bool = False
    wait_s: Duration = COMMAND_WAIT_S
    awaits_trial: bool = False  # Whether to also wait while a crash would roll the change back.
    policy: dict[str, object] | None = None  # Rollout options in the format of a spec file.


class ApplyConfig(ConfigChange, tag="config apply"):
    body: bytes  # The configuration as TOML.
    # Whether the values were given on the command line as KEY=VALUE.
    is_from_command_line: bool = field(name="typed", default=False)
    replace: bool = False  # Whether to replace the configuration instead of merging into it.
    unset: list[str] = []  # The keys to remove.
    version: Revision | None = None
    # If set, the request fails unless this version is current.
    expected_version: Revision | None = field(name="expect", default=None)


class RevertConfig(ConfigChange, tag="config revert"):
    version: Revision
    # If set, the request fails unless this version is current.
    expected_version: Revision | None = field(name="expect", default=None)


class GetConfigForm(GroupRequest[ConfigForm], tag="config form"):
    required_role = OperatorRole.VIEW
    reveal: bool = False  # Whether to include values that are normally redacted.


class GetSecretRecipients(GroupRequest[SecretRecipients], tag="config secret recipients"):
    required_role = OperatorRole.ADMINISTER
    key: str
    hosts: list[str] = []
    # The command line that the user typed, to suggest in an error.
    command_line: str | None = field(name="typed", default=None)


class StoreSecret(GroupRequest[None], tag="config secret store"):
    """Store an encrypted value without changing the configuration."""

    key: str
    body: bytes
    revision: Revision | None = None
    dry_run: bool = False
    has_default_readers: bool = False  # Whether the operator has not named the readers.


class ApplySecret(ConfigChange, tag="config secret apply"):
    required_role = OperatorRole.ADMINISTER
    key: str
    body: bytes
    revision: Revision | None = None
    has_default_readers: bool = False
    allows_rollback: bool = False  # Whether the previous value is still valid.


class ChangeSecretReaders(GroupRequest[SecretReaders], tag="config secret-readers"):
    """Change which hosts can read a group's secrets, or list them if no field is set."""

    required_role = OperatorRole.ADMINISTER
    add: list[str] = []  # The hosts to add as readers.
    remove: list[str] = []  # The hosts to remove as readers.
    # The keys of the secrets to delete.
    keys_to_delete: list[str] = field(name="forget", default_factory=list)
    rules: str | None = None  # The new text of `SecretReaders.rules`.
    # Whether to list restricted certificates too. An older `stead up` would try to discard them.
    with_restricted: bool = False
