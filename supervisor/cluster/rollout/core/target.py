"""The state that a rollout moves a group from or to."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any, Final

from hart.ident import Ident
from steadlib.errors import FormatError
from supervisor.model.groups.config import NO_REVISION, ConfigId, parse_hash


@dataclass(frozen=True, slots=True)
class RolloutTarget:
    """A release together with a version of the group's configuration.

    If `release` is None, each member keeps its own release. A `config` of 0 means no configuration.
    A `config` of None means the newest version that was applied directly, without a rollout.

    `config_hash` identifies the version's text. It is stored apart from `to_wire`, and some
    stored rollouts omit it. Two states differ by their hashes only if both have one.
    """

    release: Ident | None = None
    config: int | None = None
    config_hash: str = field(default="", repr=False)

    @property
    def config_id(self) -> ConfigId:
        return ConfigId(self.config or NO_REVISION, self.config_hash)

    def has_same_config(self, other: RolloutTarget) -> bool:
        return self.config == other.config and self.config_id.matches(other.config_id)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, RolloutTarget):
            return NotImplemented
        return self.release == other.release and self.has_same_config(other)

    def __hash__(self) -> int:
        return hash((self.release, self.config))

    def matches(self, other: RolloutTarget) -> bool:
        """Return whether `other` matches this state. None matches any value."""
        has_config = self.config is None or self.has_same_config(other)
        return has_config and self.release in (None, other.release)

    def with_defaults(self, other: RolloutTarget) -> RolloutTarget:
        """Return this state with its unspecified values taken from `other`."""
        return RolloutTarget(
            self.release if self.release is not None else other.release,
            self.config if self.config is not None else other.config,
            self.config_hash,
        ).with_hash_from([other])

    def with_hash_from(self, states: Iterable[RolloutTarget]) -> RolloutTarget:
        """Fill in a missing hash from the first state that has one for the same version."""
        if self.config_hash or not self.config:
            return self
        hashes = (state.config_hash for state in states if state.config == self.config)
        return RolloutTarget(self.release, self.config, next(filter(None, hashes), ""))

    def to_wire(self) -> list[Any]:
        return [str(self.release) if self.release is not None else None, self.config]

    @classmethod
    def from_wire(cls, value: Any, subject: str, config_hash: object = "") -> RolloutTarget:
        if not isinstance(value, list) or len(value) != 2:
            raise FormatError(
                subject, "has an invalid state: expected a release and a configuration version"
            )
        release, config = value
        is_valid_release = release is None or isinstance(release, str)
        is_valid_config = config is None or (type(config) is int and config >= 0)
        if not (is_valid_release and is_valid_config):
            raise FormatError(
                subject, "has an invalid state: expected a release and a configuration version"
            )
        ident = Ident.parse_full(release) if release is not None else None
        return cls(ident, config, parse_hash(config_hash) if config else "")

    def __str__(self) -> str:
        parts = [str(self.release)] if self.release is not None else []
        if self.config:
            parts.append(f"configuration {self.config}")
        elif self.config == 0 and not parts:
            parts.append("no group configuration")
        return " with ".join(parts) or "each member's current state"


def encode_hashes(**states: RolloutTarget) -> dict[str, str]:
    """Return a field `<name>_hash` for each state that has a hash."""
    return {
        f"{name}_hash": state.config_hash for name, state in states.items() if state.config_hash
    }


ANY_STATE: Final = RolloutTarget()  # The state that matches every release and configuration.
