"""All rows that run on a simulated fleet."""

from tests.support.fleet_keys import (
    access_rows,
    data_rows,
    job_rows,
    lifecycle_rows,
    placement_rows,
    rollout_rows,
    site_rows,
)

MODULES = (
    placement_rows,
    lifecycle_rows,
    job_rows,
    rollout_rows,
    site_rows,
    data_rows,
    access_rows,
)
ROWS = [row for module in MODULES for row in module.ROWS]
