"""Predict from a plan's files what its package will declare, so that no refusal awaits a build."""

from __future__ import annotations

import dataclasses
from typing import NamedTuple

from builder.outputs.metadata import render_service_toml
from builder.plan.checks import get_dotted_key
from builder.plan.folder import locate, read_folder, read_text
from builder.plan.marker import MARKER
from builder.plan.model import Service
from builder.plan.plan_toml import read_plan
from hart.metafiles import Metadata
from hart.target import host_target
from hart.toml import loads
from stead.files.fleet_file import make_unbuilt_ident
from stead.files.plan_source import INCLUDED_PLANS, PlanSource
from steadlib.errors import NotFoundError
from supervisor.fleet.release_settings import ReleaseSettings
from supervisor.model.template_rendering.disclosure import parse_port


class Prediction(NamedTuple):
    settings: ReleaseSettings
    is_complete: bool  # False if the build may add ports or settings.


def predict_release(source: PlanSource, origin: str) -> Prediction | None:
    """Return None for a plan.sh, which would have to run, and for a directory without a plan."""
    if source.is_shipped and source.text in INCLUDED_PLANS:
        return None  # Its text has placeholders, which the builder fills in.
    try:
        place = locate(source.directory, host_target())
    except NotFoundError:
        return None
    if place.is_shell:
        return None
    text = read_text(place.file)
    plan = read_plan(text, thing=str(place.file))
    files = read_folder(place.directory, schema_file=plan.schema_file)
    service = plan.service or Service()
    if plan.image is not None:
        data = (*service.data, *plan.image.volumes, *plan.image.data_files)
        service = dataclasses.replace(service, data=data)
    defaults = loads(files.default_toml or "", thing=str(place.directory / "default.toml"))
    exposed = (get_dotted_key(defaults, plan.exports[name]) for name in plan.exposes)
    metadata = Metadata(
        ident=make_unbuilt_ident(origin, plan.name),
        target=host_target(),
        exports=plan.exports,
        exposes=tuple(filter(None, map(parse_port, exposed))),
        binds=plan.binds,
        binds_optional=plan.binds_optional,
        manifest=text,
        default_config=files.default_toml or "",
        schema=files.schema,
        service=render_service_toml(service),
    )
    # A step may write the defaults, and the trial run of a generated plan may find its port.
    may_gain_port = MARKER.match(text) is not None and not plan.exports
    lacks_defaults = files.default_toml is None and bool(plan.exports or files.schema)
    is_complete = plan.image is None and not may_gain_port and not lacks_defaults
    return Prediction(ReleaseSettings(metadata), is_complete)
