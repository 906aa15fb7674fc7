"""Decide whether a change to the rendered files needs a reconfigure or a restart.

New files are compared with the files that the process was last started or reconfigured with, so a
crash between writing them and acting on them loses no change. The first matching rule applies:

- Reconfigure if there is a reconfigure hook, only keys that the schema marks `reload` have changed,
  and they affect the run hook, the reconfigure hook or a file in config/. A change to `init` or
  `post-run` always needs a restart, because those hooks are part of startup.
- Restart if `init`, `run`, `post-run` or the hook of an additional process has changed.
- Restart if a file in config/ has changed and there is no reconfigure hook.
- Restart if a file in config/ and an unmarked key have changed, and the schema marks other keys
  `reload`. Such a schema lists all the keys that need no restart.
- Reconfigure if a file in config/ or the reconfigure hook itself has changed.
- Otherwise, only rewrite the file. A changed hook takes effect the next time it runs.

Marking a key `reload` does not send SIGHUP, because that signal terminates a process by default.
Only the plan knows whether the program handles it, and says so in `hooks/reconfigure`. Without that
hook, a marked key causes a restart like any other.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from enum import StrEnum

from msgspec import Struct

from hart.runtime.restart_files import RECONFIGURE_HOOK, forces_restart, is_startup_hook
from steadlib.listing import summarize_names
from supervisor.model.template_rendering.core.inputs import RenderInputs, find_changed_keys

LISTED_KEYS_MAX = 5  # The maximum number of keys listed in a reason.


class FileAction(StrEnum):
    NOTHING = "nothing"
    REWRITE = "rewrite"
    RECONFIGURE = "reconfigure"
    RESTART = "restart"


class FileVerdict(Struct, frozen=True):
    """The action that changed files require, and the reason for it."""

    action: FileAction
    reason: str


def needs_restart(path: str, all_paths: Collection[str]) -> bool:
    """Return whether a change of other members restarts the service if it changes this file."""
    if path.startswith("config/"):
        return RECONFIGURE_HOOK not in all_paths
    return is_startup_hook(path)


def choose_file_action(
    applied: Mapping[str, str],
    desired: Mapping[str, str],
    applied_inputs: RenderInputs | None = None,
    now: RenderInputs | None = None,
) -> FileVerdict:
    """Return the action that a change to the rendered files requires.

    `applied` and `desired` map paths in the service directory, such as `hooks/run`, to content
    digests. `applied_inputs` and `now` are the corresponding render inputs. They are None if the
    schema marks no keys or an older supervisor did not record them.
    """
    changed = sorted(
        path for path in {*applied, *desired} if applied.get(path) != desired.get(path)
    )
    if not changed:
        return FileVerdict(FileAction.NOTHING, "no rendered file has changed")
    restart_hooks = list(filter(is_startup_hook, changed))
    config_files = [path for path in changed if path.startswith("config/")]
    has_reconfigure_hook = RECONFIGURE_HOOK in desired
    restart_keys: list[str] = []  # The changed keys that are not marked `reload`.
    # The first rule, which applies only to a schema that marks keys `reload`.
    if applied_inputs is not None and now is not None:
        restart_keys = find_changed_keys(applied_inputs, now)
        reloadable = [
            path for path in changed if path in (*config_files, *restart_hooks, RECONFIGURE_HOOK)
        ]
        only_reload_keys_changed = not restart_keys and applied_inputs.others == now.others
        is_forced = any(
            forces_restart(path, has_reconfigure_hook=has_reconfigure_hook) for path in changed
        )
        if has_reconfigure_hook and reloadable and only_reload_keys_changed and not is_forced:
            return FileVerdict(
                FileAction.RECONFIGURE,
                f"{', '.join(reloadable)} changed, and the changed settings do not require a "
                "restart",
            )
    if restart_hooks:
        return FileVerdict(FileAction.RESTART, f"{', '.join(restart_hooks)} changed")
    if config_files and not has_reconfigure_hook:
        return FileVerdict(
            FileAction.RESTART,
            f"{', '.join(config_files)} changed, and the package has no reconfigure hook",
        )
    if config_files and restart_keys:
        return FileVerdict(
            FileAction.RESTART,
            f"{', '.join(config_files)} changed, and a change to {_format_keys(restart_keys)} "
            "requires a restart",
        )
    if config_files or RECONFIGURE_HOOK in changed:
        return FileVerdict(
            FileAction.RECONFIGURE, f"{', '.join(config_files or [RECONFIGURE_HOOK])} changed"
        )
    return FileVerdict(
        FileAction.REWRITE, f"{', '.join(changed)} changed; the change takes effect on the next run"
    )


def _format_keys(keys: list[str]) -> str:
    return summarize_names(keys, limit=LISTED_KEYS_MAX)
