"""The `plan` of a service: a directory beside the fleet file, or a plan that ships with Stead.

A value with a slash, or `.` or `..`, is a path. Any other value names a shipped plan.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from msgspec import Struct

from hart.runtime.postgresql_variant import POSTGRESQL, parse_plan_name
from steadlib.errors import FormatError
from steadlib.spelling import did_you_mean

SHIPPED_DIR: Final = Path(__file__).parent / "plans"
# These plans repackage the build machine's distribution, so the builder fills in their version and
# checksums, as it does for a project.
INCLUDED_PLANS: Final = ("mariadb",)


class PlanSource(Struct, frozen=True):
    """The directory of a plan. `text` is how the fleet file names it."""

    text: str
    directory: Path
    is_shipped: bool = False

    @property
    def is_included(self) -> bool:
        """Whether the builder must complete this shipped plan, as for INCLUDED_PLANS."""
        is_variant = self.text != self.directory.name  # Such as postgresql@17+vector.
        return self.is_shipped and (self.text in INCLUDED_PLANS or is_variant)


def list_shipped_plans() -> list[str]:
    return sorted(path.name for path in SHIPPED_DIR.iterdir() if path.is_dir())


def parse_plan(text: str, base: Path, subject: str) -> PlanSource:
    """Parse the key `plan`. A directory is not read, so that a status works without it."""
    if "\0" in text:
        raise FormatError(subject, "plan contains a NUL character", next="correct the path")
    if "/" in text or text in (".", ".."):
        return PlanSource(text, Path(os.path.abspath(base / text)))  # noqa: PTH100  Links stay.
    try:
        variant = parse_plan_name(text)
    except FormatError as error:
        raise FormatError(subject, f"plan {error.cause}", next="correct the plan's name") from None
    if variant is not None:
        return PlanSource(variant.plan_name, SHIPPED_DIR / POSTGRESQL, is_shipped=True)
    shipped = list_shipped_plans()
    if text not in shipped:
        raise FormatError(
            subject,
            f"no plan named {text!r} ships with Stead{did_you_mean(text, shipped)}",
            next=f'for a directory, write plan = "./{text}"; or use one of {", ".join(shipped)}',
        )
    return PlanSource(text, SHIPPED_DIR / text, is_shipped=True)
