"""The templates that Stead derives from example connection strings."""

import pytest

from builder.detect.configuration.connection_strings import parse_connection_string
from hart.runtime.backing_services import BACKING_SERVICES


@pytest.mark.parametrize(
    ("sample", "template"),
    [
        ("host=db user=me", "host={host} user={account} port={port}"),
        ("port=5432 host=db", "port={port} host={host}"),
        ("Server=db;Database=shop;", "Server={host};Database={database};Port={port}"),
        ("postgres://db/shop", "postgres://{account}:{password}@{host}:{port}/{database}"),
    ],
)
def test_every_template_has_the_port_once(sample: str, template: str) -> None:
    """The bound server may listen on another port than the driver's default."""
    parsed = parse_connection_string(sample, BACKING_SERVICES["postgresql"])
    assert parsed is not None
    assert parsed.template == template
