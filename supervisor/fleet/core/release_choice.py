"""Choose the release that a group runs with an edited spec and configuration.

A fully qualified ident names the release. Otherwise, the first of these that accepts the edit wins:

1. If the ident or the channel has changed, the channel's newest release. This holds for a revert
   too, because the channel may have moved while the group did not follow it.
2. If the edit reverts one that also changed the release, the release from before that edit.
3. If the group follows its channel, and the newest release needs the edit, that release. It needs
   the edit if it rejects the present settings, or if only it knows a key that the edit adds.
4. The running release.
5. The channel's newest release.

An *ident* is `origin/name`, optionally with a version and a release. A *channel* is a moving label
in the depot, such as `stable`. The caller validates the edited settings against each candidate.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from hart.ident import Ident
from hart.version import ident_key
from supervisor.fleet.core.declaration import parse_spec
from supervisor.fleet.core.group_comparison import is_same_config, is_same_spec
from supervisor.model.reverse_proxy import PROXY_PACKAGE
from supervisor.model.spec.spec import ServiceSpec, Strategy


class GroupState(Struct, frozen=True, kw_only=True):
    """What a group runs. None stands for a part that is unknown."""

    release: Ident | None
    spec: str | None
    config: str

    def has_settings_of(self, other: GroupState) -> bool:
        return is_same_spec(self.spec, other.spec) and is_same_config(self.config, other.config)


def find_reverted_release(wanted: GroupState, history: Sequence[GroupState]) -> Ident | None:
    """Return the release that the group left together with the wanted settings, if it did.

    For example, one edit took the group from release 1 and port 80 to release 2 and port 81. A file
    with port 80 then gets release 1 again, unless the channel has brought release 3 since.

    `history` has the states that have worked, oldest first, and ends with the current one.
    """
    for index in reversed(range(len(history) - 1)):
        if history[index].has_settings_of(wanted):
            before, after = history[index].release, history[index + 1].release
            is_still_running = after == history[-1].release
            return before if before != after and is_still_running else None
    return None


def is_going_back(wanted: GroupState, history: Sequence[GroupState]) -> bool:
    """Return whether the group had the wanted state before it first had its current one."""
    current = history[-1]
    if wanted.release and current.release and wanted.release != current.release:
        is_same_package = wanted.release.family == current.release.family
        if is_same_package and wanted.release.is_full:
            return ident_key(wanted.release) < ident_key(current.release)
    for state in history:
        if state.has_settings_of(wanted):
            return True
        if state.has_settings_of(current):
            break
    return False


def is_bundled(ident: Ident) -> bool:
    """Return whether a package comes with the host bundle instead of from a depot."""
    return str(ident.family) == PROXY_PACKAGE


def follows_channel(spec: ServiceSpec) -> bool:
    return spec.strategy is not Strategy.NONE and not spec.ident.is_full


def list_candidates(
    wanted: GroupState, history: Sequence[GroupState], *, does_newest_need_edit: bool
) -> list[Ident]:
    """Return the releases to try, best first. The spec's ident stands for the newest release."""
    assert wanted.spec is not None
    spec, current = parse_spec(wanted.spec), history[-1]
    if spec.ident.is_full:
        return [spec.ident]
    candidates: list[Ident | None] = []
    if not current.has_settings_of(wanted):
        if _has_other_source(spec, current):
            candidates.append(spec.ident)
        candidates.append(find_reverted_release(wanted, history))
        if does_newest_need_edit:
            candidates.append(spec.ident)
    candidates += [current.release, spec.ident]
    return list(
        dict.fromkeys(ident for ident in candidates if ident and ident.satisfies(spec.ident))
    )


def _has_other_source(spec: ServiceSpec, current: GroupState) -> bool:
    if current.spec is None:
        return False
    current_spec = parse_spec(current.spec)
    return (spec.ident, spec.channel) != (current_spec.ident, current_spec.channel)
