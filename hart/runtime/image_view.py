"""Wrap the hooks of a package with an image in the launcher, which serves their `run-image`."""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

import msgspec

from hart.image.launch import LAUNCH_VARIABLE, Launch
from hart.image.settings import ImageSettings, is_within
from hart.image.store import MAIN_PROCESS
from hart.runtime.private_view import PrivateView
from hart.runtime.processes import SECOND_RUN_LOG
from hart.runtime.view import Launcher, WrappedCommand
from steadlib.linux.account import Account
from steadlib.linux.enter_view import VARIABLE_PREFIX


@dataclass(frozen=True, slots=True, kw_only=True)
class ImageView(Launcher):
    """The way into a service's image. Instances are named after their logs.

    A command runs in one of `joined_instances`. If none of them is running, it runs in a new
    instance, provided that `new_instance` names one.
    """

    image: ImageSettings
    hook_view: PrivateView
    stop_signal: int
    needs_service_group: bool
    joined_instances: tuple[str, ...] = (MAIN_PROCESS, SECOND_RUN_LOG)
    new_instance: str = "command"

    def wrap(self, argv: Sequence[str], account: Account, env: Mapping[str, str]) -> WrappedCommand:
        assert account.owner is not None, "an image always has a user of its own"
        view, (uid, gid) = self.hook_view, account.owner
        # Root runs these programs, so they must come from signed packages.
        packages = list(map(str, view.packages))
        program_dirs = [path for path in env["PATH"].split(":") if is_within(path, *packages)]
        launch = Launch(
            program_path=":".join(program_dirs),
            image=self.image,
            service_dir=str(view.service_dir),
            owner=(uid, gid),
            hook_steps=view.list_steps(),
            readable_paths=list(view.paths.readable),
            writable_paths=list(view.paths.writable),
            needs_service_group=self.needs_service_group,
            new_privileges=view.new_privileges,
            stop_signal=self.stop_signal,
            joined_instances=self.joined_instances,
            process=MAIN_PROCESS if self.new_instance == SECOND_RUN_LOG else self.new_instance,
            instance=self.new_instance,
        )
        hook_env = {**env, "PATH": f"{env['PATH']}:{view.service_dir}/hooks"}
        return (
            [sys.executable, "-I", "-m", "hart.image.launcher", *argv],
            replace(account, uid=None, gid=None, groups=()),
            {VARIABLE_PREFIX + name: value for name, value in hook_env.items()}
            | {LAUNCH_VARIABLE: msgspec.json.encode(launch).decode()},
        )
