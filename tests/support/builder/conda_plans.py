"""Helpers that build and lock plans with conda dependencies."""

from __future__ import annotations

from builder.conda.core.environment import SUBDIRS
from builder.steps.pin import pin
from hart.installed.tree import InstalledTree
from hart.package import read_artifact
from hart.target import host_target

(OTHER_TARGET,) = SUBDIRS.keys() - {host_target()}


def build_environment(workshop, plan, **changes):
    """Build the plan and return the installed package that holds its conda dependencies."""
    (ident,) = read_artifact(workshop.build(plan, **changes).path).metadata.deps
    return InstalledTree(workshop.root, changes.get("target")).get(ident)


def pin_plan(workshop, plan, **options):
    """Create or update the plan's lock file, as `stead plan pin` does."""
    environ = workshop.options.environ
    cache = workshop.root.sources
    return pin(plan, cache=cache, environ=environ, allow_private=False, say=print, **options)
