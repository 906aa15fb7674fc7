"""A `Workshop` (a temporary build environment) whose plans are in a Git repository."""

import os
import subprocess
from dataclasses import replace
from pathlib import Path

from builder.workspace.core.graph import find_affected_plans
from builder.workspace.find import find_plans
from builder.workspace.run import find_changed_files
from hart.archive.package_format import PackageFormat
from tests.support.builder.workshop import Workshop


class Repository(Workshop):
    def __init__(self, base: Path) -> None:
        super().__init__(base)
        self.options = replace(self.options, release=None, formats=(PackageFormat.STEAD,))
        self.top = base / "repository"
        self.top.mkdir()
        self.git("init", "-qb", "main")

    def git(self, *arguments: str) -> None:
        identity = ["-c", "user.name=x", "-c", "user.email=x"]
        subprocess.run(["git", *identity, *arguments], cwd=self.top, check=True)

    def commit(self) -> None:
        self.git("add", "-A")
        self.git("commit", "-qm", "change", "--allow-empty")

    def write(self, name: str, text: str) -> Path:
        path = self.top / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        return path

    def select(self, revision: str) -> set[str]:
        """Return the plans that `--changed-since` selects, given a relative directory."""
        directory = Path(os.path.relpath(self.top))
        plans = find_plans(directory, self.options, self.options.target)
        changed = find_changed_files(directory, revision)
        return {ident.name for ident in find_affected_plans(plans, changed)}
