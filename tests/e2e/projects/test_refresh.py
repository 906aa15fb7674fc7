"""End-to-end test of `stead up --refresh`, which updates bundled runtimes and databases.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

from __future__ import annotations

import sys

import pytest

from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, format_host_options

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.cold, pytest.mark.timeout(1400)]
# Runs `stead` as if the packages and the last check were more than a day old.
NEXT_DAY = (
    "import stead; from stead.hosts import update_check; update_check.CHECK_PERIOD_S = 0; "
    "stead.main()"
)


def list_outdated(laptop: Laptop) -> list[str]:
    status = laptop.json("status", program=[sys.executable, "-c", NEXT_DAY])
    return [warning.split()[0] for warning in status["warnings"] if "--refresh" in warning]


def list_releases(laptop: Laptop) -> dict[str, str]:
    return {row["service"]: row["release"] for row in laptop.json("status")["services"]}


def test_only_outdated_runtimes_and_databases_are_rebuilt(ann: Laptop, lab: Lab) -> None:
    (host,) = lab.boot(1)
    ann.create("greeter", 'healthy-for = "1s"\ndatabase = "postgresql"\nbackup-at = "never"\n')
    ann.commit("habitat/plan.toml", "[[source]]", 'deps = ["conda:python/3.12.3"]\n\n[[source]]')
    ann.stead("up", *format_host_options([host]))
    initial = list_releases(ann)
    assert list_outdated(ann) == []
    ann.commit()
    ann.stead("up", "--refresh")
    assert list_releases(ann) == initial

    # The build plan now accepts any Python 3.12, while the lock file still pins 3.12.3.
    for name in ("plan.toml", "conda.lock"):
        ann.commit(f"habitat/{name}", "conda:python/3.12.3", "conda:python/3.12")
    assert list_outdated(ann) == ["conda-python"]
    ann.stead("up", "--refresh")
    after_python_update = list_releases(ann)
    assert {name for name in initial if initial[name] != after_python_update[name]} == {"greeter"}

    # Pretend that the database was built with an older OpenSSL.
    contents = "/hab/pkgs/greeter/conda-postgresql/*/*/CONDA_PACKAGES"
    lab.run_checked(host, f"sed -i 's,/openssl-,&0.,' {contents}")
    # An unchanged inode and creation time show that the data directory was not recreated.
    data_id = "stat -c %i.%W /hab/svc/greeter-postgresql/data/pgdata/PG_VERSION"
    data_before = lab.run(host, data_id).stdout
    assert list_outdated(ann) == ["postgresql"]
    ann.stead("up", "--refresh", "--yes")
    after_database_update = list_releases(ann)
    assert {
        name
        for name in after_python_update
        if after_python_update[name] != after_database_update[name]
    } == {"greeter-postgresql"}
    assert lab.run(host, data_id).stdout == data_before != ""
    # The new release shares the dependency that was edited above.
    lab.run_checked(host, f"sed -i 's,/openssl-0[.],/openssl-,' {contents}")
    assert list_outdated(ann) == []
