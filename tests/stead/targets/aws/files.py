"""A small fleet file with AWS roles."""

from hart.toml import loads
from stead.files.fleet_file import parse_fleet_file

FILE = """
[fleet]
name = "shop"
aws = { account = "123456789012", region = "eu-west-1" }

[role.web]
aws = { hosts = 2 }

[role.db]
aws = { hosts = 1, volume_gib = 20 }

[service.postgresql]
plan = "postgresql"
separate-data = true  # Tests give it several hosts.
roles = ["db"]

[service.api]
ident = "acme/api"
roles = ["web"]
binds = ["database:postgresql.default"]
load_balancers = ["aws-target-group:shop-8080"]
"""
BALANCER = 'load_balancers = ["aws-target-group:shop-8080"]'
WORKER = """
[role.worker]
aws = { hosts = 1 }

[service.jobs]
ident = "acme/jobs"
roles = ["worker"]
"""


def parse(*edits, text=FILE):
    """Parse the file after each pair of an old and a new text has been replaced."""
    for old, new in zip(edits[::2], edits[1::2], strict=True):
        assert old in text
        text = text.replace(old, new)
    return parse_fleet_file(loads(text, thing="fleet.toml"), "fleet.toml")
