"""The hooks and templates of a package, from those of the plan's folder.

Rules: a plan's `run` becomes the run hook, and that of another process a hook that only Stead runs. Templates are translated for Habitat's
supervisor (`hart/template/habitat.py`); those that cannot be translated are listed, since only Stead can run such a package. Pure.
"""

from __future__ import annotations

from builder.data.first_content import with_data
from builder.metadata import run_hook
from builder.plan.folder import Folder
from builder.plan.model import Plan
from hart.dataclass import replace
from hart.runtime.processes import HOOK, hook_of
from hart.template.habitat import translate


def packaged(plan: Plan, folder: Folder) -> Folder:
    """The folder's files for the package. The templates are valid."""
    hooks = dict(folder.hooks)
    if plan.service is not None and plan.service.run:
        hooks["run"] = run_hook(plan.service.run).encode()
    processes = plan.service.processes if plan.service is not None else {}
    hooks |= {hook_of(name): run_hook(process.run).encode() for name, process in processes.items()}
    data = plan.service.data if plan.service is not None else ()
    if data and processes:
        hooks.setdefault("init", b"#!/bin/sh\n")  # the data is there before the first process starts
    hooks = {name: with_data(name, text.decode(), data).encode() for name, text in hooks.items()} if data else hooks
    reasons: list[str] = []

    def translated(files: dict[str, bytes], where: str) -> dict[str, bytes]:
        made = {}
        for name, data in files.items():
            if name.startswith(HOOK):
                made[name] = data
                continue
            text, obstacles = translate(data.decode(), name=f"{where}/{name}")
            reasons.extend(f"{where}/{name}:{obstacle.line}: {obstacle.message}" for obstacle in obstacles)
            made[name] = text.encode()
        return made

    if "release" in hooks:
        reasons.append("hooks/release: Habitat's supervisor does not run it")
    return replace(
        folder,
        hooks=translated(hooks, "hooks"),
        config=translated(folder.config, "config"),
        config_install=translated(folder.config_install, "config_install"),
        stead_only=tuple(reasons),
    )
