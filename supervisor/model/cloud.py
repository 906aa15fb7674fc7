"""Interfaces between the supervisor and cloud providers.

Each provider has a directory in clouds/ with a `cloud.py` module, whose `open_cloud(environ)`
function returns a `Cloud`. Only `Clouds` knows about these directories. It loads a provider when an
option refers to it (see steadlib/clouds/registry.py).

Providers raise only `SteadError`, with a suggested command. Text from a provider is intended for
the user and is displayed unchanged.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from random import Random
from typing import Any, Protocol

from msgspec import Struct, field

from steadlib.clouds.registry import Feature, find_cloud, load_cloud
from steadlib.errors import SteadError
from steadlib.limits import STOP_ALL_TIMEOUT_S
from supervisor.base.part import HostPart
from supervisor.gossip.discovery.source import LogCallback, PeerSource
from supervisor.gossip.membership.members import Members, RingMember
from supervisor.gossip.messages import MemberId
from supervisor.gossip.records.records import Records
from supervisor.model.aws_role import RoleSession
from supervisor.model.lifecycle.registration import TargetReading
from supervisor.model.spec.load_balancer import LoadBalancer
from supervisor.model.spec.spec import ServiceGroup


class CloudInstance(Struct, frozen=True, kw_only=True):
    """The identity of a host at its cloud provider."""

    instance_id: str = field(name="instance")
    account: str
    region: str


class TargetStore(Protocol):
    """Persistent storage for the target that this host registered with a load balancer.

    There is one value for each service and load balancer. It survives a restart of the supervisor.
    """

    def get(self) -> str: ...
    def set(self, target: str) -> None: ...


class BalancerEntry(Protocol):
    """The registration of one service with one load balancer.

    `str()` returns a human-readable description that names both.
    """

    async def read_target(self, *, age_s: float = 0.0) -> TargetReading:
        """Return the target's state, using a reading at most `age_s` seconds old."""
        ...

    async def add(self) -> None: ...
    async def remove(self) -> None: ...


class Balancers(Protocol):
    """A provider's load balancers.

    The supported kinds are listed in the provider's `balancer_kinds.py`.
    """

    def get_entry(
        self, balancer: LoadBalancer, *, port: Callable[[], int], service: str, memory: TargetStore
    ) -> BalancerEntry:
        """Return the load balancer entry for a service on this host.

        `port` is called on every use, because a configuration change can alter the port. If it
        returns 0, the port configured in the load balancer is used. `memory` stores the target that
        was registered.
        """
        ...

    async def read_all(self, balancer: LoadBalancer) -> Mapping[str, TargetReading]:
        """Return the state of every target, keyed by the string stored in `TargetStore`.

        This requires a kind of load balancer that has `lists_all_targets` set.
        """
        ...

    def clear_cached_readings(self) -> None:
        """Discard the cached readings because another host has seen newer ones."""
        ...


class Instances(Protocol):
    """Access to a provider's compute instances."""

    @property
    def cached_local_instance(self) -> CloudInstance | None:
        """The local host's instance, or None until `fetch_local_instance()` has looked it up."""
        ...

    async def fetch_local_instance(self) -> CloudInstance:
        """Look up and return the local host's instance."""
        ...

    async def is_terminated(self, instance: CloudInstance) -> bool:
        """Return whether the instance is no longer in service, or False if unknown."""
        ...


class DiscoveryRing(Protocol):
    """The view of the ring that a discovery source needs."""

    def alone(self) -> bool:
        """Return True if no other member is known to be alive."""
        ...

    def should_poll(self, source: str) -> bool:
        """Return whether this member queries the source on behalf of the whole ring."""
        ...

    def record_call(self, source: str, *, works: bool) -> None:
        """Record whether the latest query of the source succeeded."""
        ...


class RingOfInstances(Protocol):
    """The ring operations that `InstanceMonitor` needs."""

    records: Records

    @property
    def members(self) -> Members: ...
    def list_peers(self) -> list[RingMember]: ...
    def publish(self) -> None: ...
    async def remove_terminated(self, member: MemberId, reason: str, /) -> None: ...


class InstanceMonitor(DiscoveryRing, Protocol):
    """A monitor that removes ring members whose cloud instances have been terminated."""

    facts: dict[str, bytes]  # The records about itself that this member publishes for the monitor.

    async def run(self) -> None:
        """Monitor the members until the task is cancelled."""
        ...


class Discovery(Protocol):
    """The discovery of ring members for `--join WORD:TEXT`.

    The provider's `source_text.py` validates TEXT.
    """

    def create_sources(
        self, text: str, log: LogCallback, *, company: DiscoveryRing, chance: Random
    ) -> Sequence[PeerSource]:
        """Return the peer sources that TEXT describes.

        `log` logs a message, `company` is the view of the ring, and `chance` is a random number
        generator.
        """
        ...

    def create_instance_monitor(
        self, ring: RingOfInstances, log: Callable[[str, str], None]
    ) -> InstanceMonitor:
        """Return the monitor for the members' instances. `log` logs a message."""
        ...


class VerifiedHost(Protocol):
    """A host whose identity the cloud provider has confirmed.

    `description` names the host in messages. `single_use_until` is set if the proof could have been
    copied. The proof is then accepted for only one host, and only until that Unix time.
    """

    @property
    def description(self) -> str: ...
    @property
    def instance_id(self) -> str: ...
    @property
    def single_use_until(self) -> float | None: ...


class Identity(Protocol):
    """The creation and verification of proofs of a host's identity.

    The `kind` of a proof is the first word of `--join-with`.
    """

    async def prove(self, kind: str, binding: bytes) -> dict[str, object]:
        """Return this host's proof, including its `kind`, tied to the session's `binding`."""
        ...

    async def identify(
        self, rules: Any, proof: Mapping[Any, Any], binding: bytes, now_s: float
    ) -> VerifiedHost:
        """Verify a proof and return the host that created it.

        One of the ring's rules must permit the host.
        """
        ...


class SecretStore(Protocol):
    """A store of secrets that a configuration can refer to.

    The formats of their names are defined in hart/config/secret_reference.py.
    """

    async def read(self, source: str, name: str) -> bytes: ...


class HostRoles(Protocol):
    """The roles of this host in a fleet."""

    def claim_roles(self, roles: Sequence[str]) -> None: ...

    def get_launch_conditions(self) -> dict[str, bool]: ...

    @property
    def has_volume(self) -> bool:
        """Whether this host has a data volume, without which its replacement cannot start."""

    def count_volumes(self, service: str) -> int:
        """Return how many of a service's hosts pass a data volume on to their replacements."""


class InstanceLifecycle(HostPart):
    """The lifecycle events that the cloud provider has scheduled for this host.

    The default implementation describes a host with no scheduled events.
    """

    name = "instance lifecycle"
    risk_reason = ""  # The reason why this host may be terminated soon.
    wait_reason = ""  # The reason why this new host has not been put in service yet.
    roles: HostRoles | None = None

    def use_roles(self, roles: HostRoles) -> None:
        self.roles = roles

    def count_volumes(self, service: str) -> int:
        return self.roles.count_volumes(service) if self.roles is not None else 0

    @property
    def stop_timeout_s(self) -> float:
        """The time allowed for stopping all services, in seconds."""
        return STOP_ALL_TIMEOUT_S

    @property
    def departure_wait_reason(self) -> str:
        """What this host is waiting for before it is terminated."""
        return ""

    @property
    def departure_problem(self) -> str:
        """What this host has given up in order to leave in time."""
        return ""

    @property
    def rollout_hold_reason(self) -> str:
        """Why this host begins no turn in a rollout for the time being, as under a freeze."""
        return ""

    def get_rollout_wait_reason(self, _: ServiceGroup) -> str:
        """Return why this host's turn in a rollout must wait, or "" if it can begin."""
        return ""


class AlarmFound(Struct, frozen=True, kw_only=True):
    """The state of an alarm as reported by the cloud provider.

    The values of `state` are defined in rollout/core/alarms.py. `since` is a Unix time according to
    the provider's clock.
    """

    state: str
    since: float = 0.0
    reason: str = field(name="because", default="")


class Alarms(Protocol):
    """Cloud alarms that can delay a rollout or cause it to fail."""

    async def read(self, names: Sequence[str]) -> Mapping[str, AlarmFound]:
        """Return the alarms keyed by name, omitting any that do not exist."""
        ...


class LogSink(Protocol):
    """A destination for logs and metrics."""

    async def send(self, stream: str, events: Sequence[Mapping[str, object]]) -> str:
        """Send events to a stream and return a description of what was dropped and why.

        Each event has a `message` and a `timestamp` in milliseconds since the Unix epoch.
        """
        ...


class TxtRecords(Protocol):
    """DNS TXT records for the challenges of a certificate authority.

    Adding or removing a value preserves the other values of the same name.
    """

    async def add(self, name: str, text: str, ttl_s: int) -> None:
        """Add a value and wait until all of the zone's name servers have it."""
        ...

    async def remove(self, name: str, text: str) -> None: ...


class StoredObject(Protocol):
    """An object in an object store. Its version is empty if it does not exist."""

    async def read(self, limit: int) -> tuple[bytes, str]:
        """Return the content and its version."""
        ...

    async def write(self, data: bytes, *, replacing: str) -> bool:
        """Write the object if its version is still `replacing`. Return True if written."""
        ...


class Cloud(Protocol):
    """A process's client for one cloud provider. It connects only when first used."""

    @property
    def api_call_counts(self) -> Mapping[str, int]:
        """The number of API calls made, keyed by the permission that they require."""
        ...

    @property
    def balancers(self) -> Balancers: ...
    @property
    def instances(self) -> Instances: ...
    @property
    def alarms(self) -> Alarms: ...
    @property
    def discovery(self) -> Discovery: ...
    @property
    def identity(self) -> Identity: ...
    @property
    def secrets(self) -> SecretStore: ...

    def lifecycle(self, host: Any, sync: Any, stop: Callable[[str], None]) -> InstanceLifecycle:
        """Create this host's lifecycle. Calling `stop(reason)` shuts the supervisor down.

        The other arguments have types from higher layers: `HostResources` and `CensusSync`.
        """
        ...

    def log_sink(self, destination: str) -> LogSink: ...
    def stored_object(self, url: str) -> StoredObject: ...

    def txt_records(self, zone: str) -> TxtRecords:
        """Return the TXT records of the DNS zone with the given ID.

        If `zone` is empty, the zone is determined from each record's name.
        """
        ...

    def event_sender(
        self, destination: str, ring: str
    ) -> Callable[[Sequence[Any]], Awaitable[tuple[list[Any], SteadError | None]]]:
        """Return a function that sends events.

        The function returns the accepted events, and an error if not all of them were accepted.
        """
        ...

    async def assume_role(self, role: str, session_name: str) -> RoleSession:
        """Return temporary credentials for a service's role, using those of the host."""
        ...

    async def read_check_values(self, kind: str, subject: str) -> Mapping[str, object]:
        """Return the values that a package check of this kind compares.

        On failure, the result has an `error` key. The kinds are listed in
        hart/checks/core/kinds.py.
        """
        ...

    async def close(self) -> None: ...


class Clouds:
    """The cloud providers that a process's options refer to, loaded on demand."""

    def __init__(
        self, environ: Mapping[str, str], opened: Mapping[str, Cloud] | None = None
    ) -> None:
        self._environ = environ
        self._opened = dict(opened or {})

    def get_provider(self, feature: Feature, keyword: str) -> Cloud:
        """Return the provider selected by `keyword`, the first word of an option's value."""
        cloud = find_cloud(feature, keyword)
        assert cloud, f"{keyword} was not checked"
        if cloud not in self._opened:
            # Import clouds/<provider>/cloud.py from the `supervisor` package.
            self._opened[cloud] = load_cloud("supervisor.features", cloud, "cloud").open_cloud(
                self._environ
            )
        return self._opened[cloud]

    def get_balancer_provider(self, balancer: LoadBalancer) -> Cloud:
        return self.get_provider(Feature.BALANCERS, balancer.kind)

    def clear_cached_readings(self) -> None:
        """Discard the cached load balancer readings of every provider."""
        for cloud in self._opened.values():
            cloud.balancers.clear_cached_readings()

    @property
    def api_call_counts(self) -> Counter[str]:
        """The number of API calls to all providers, keyed by permission."""
        totals = Counter[str]()
        for cloud in self._opened.values():
            totals.update(cloud.api_call_counts)
        return totals

    async def close(self) -> None:
        for cloud in self._opened.values():
            await cloud.close()
