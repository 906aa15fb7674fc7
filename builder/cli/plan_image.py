"""Apply --image and --native to a plan that already exists."""

from __future__ import annotations

import os
from pathlib import Path

from builder.detect.image.generate import find_build_settings, resolve_image_option
from builder.detect.image.table_text import replace_source
from builder.plan.folder import PlanPlace
from builder.plan.plan_toml import read_plan
from builder.source.scheme import FetchContext
from builder.steps.pin import read_for_editing
from steadlib.errors import ConflictError
from steadlib.files import write_atomic


def apply_to_existing_plan(place: PlanPlace, image: str, context: FetchContext) -> None:
    """Change the plan's image. Without `image`, only check that the plan is native."""
    name = os.path.relpath(place.file)
    bom, text = read_for_editing(place.file)
    current = None if place.is_shell else read_plan(text, thing=name).image
    if bool(current) != bool(image):
        raise ConflictError(
            name,
            f"is {'an image' if current else 'a native'} plan, and the other kind of plan would "
            "look for the service's data in other paths",
            next="omit the option; or move the plan's files away, and migrate the data yourself",
        )
    if current is None:
        return
    chosen = resolve_image_option(image, Path.cwd(), context)
    if chosen.source != current.source:
        if chosen.dockerfile:
            chosen = find_build_settings(Path.cwd(), chosen)
        if chosen.include:
            context.report(f"[image] include passes {', '.join(chosen.include)} to the build")
        text = replace_source(text, chosen, thing=name)
        read_plan(text, thing=name)
        write_atomic(place.file, (bom + text).encode(), mode=place.file.stat().st_mode & 0o777)
        context.report(f"changed the image in {name} to {chosen.source}; commit this file")
