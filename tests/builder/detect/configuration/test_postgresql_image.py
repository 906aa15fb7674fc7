"""The plan records the version and the extensions of a Compose file's PostgreSQL."""

import json

import pytest

from hart.runtime.postgresql_variant import read_declared_variant
from hart.toml import loads
from tests.support.builder.sample_applications import generate_plan_for
from tests.support.builder.sample_projects import COMPOSE, FILES

pytestmark = pytest.mark.usefixtures("compose_program")


@pytest.mark.parametrize(
    ("image", "expected"),
    [
        ("postgres", ""),
        ("postgres:alpine3.20", ""),
        ("postgres:${VERSION:-17.2}-alpine@sha256:12", "@17"),
        ("pgvector/pgvector:0.8.0-pg17", "@17+vector"),
        ("ankane/pgvector:v0.5.1", "+vector"),
        ("postgis/postgis:16-3.4", "@16+postgis"),
        ("timescale/timescaledb:2.14.2-pg16", "@16+timescaledb"),
        ("postgres:14-vectorchord0.4.3-pgvectors0.2.0", "@14+vchord+vectors"),
    ],
)
def test_version_and_extensions_are_read_from_the_image_name(image, expected):
    """The plan name has the form `postgresql[@MAJOR_VERSION][+EXTENSION...]`."""
    plan = generate_plan_for(FILES | {"compose.yaml": COMPOSE.replace("postgres:16-alpine", image)})
    defaults = loads(plan.files["default.toml"], thing="default.toml")
    assert read_declared_variant(defaults).plan_name == f"postgresql{expected}"
    schema = json.loads(plan.files["config.schema.json"])["properties"]["postgresql"]
    assert defaults["postgresql"].keys() <= schema["properties"].keys()
