"""Updates of the runtimes and databases that a project's packages bundle."""

from __future__ import annotations

import sys

import pytest

from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, naming

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
# Runs `stead` as if the packages and the last check were more than a day old.
NEXT_DAY = (
    "import stead; from stead.project.steps import refresh; refresh.CHECK_PERIOD_S = 0; "
    "stead.main()"
)


def list_outdated(laptop: Laptop) -> list[str]:
    status = laptop.json("status", program=[sys.executable, "-c", NEXT_DAY])
    return [warning.split()[0] for warning in status["warnings"] if "--refresh" in warning]


def list_releases(laptop: Laptop) -> dict[str, str]:
    return {row["service"]: row["release"] for row in laptop.json("status")["services"]}


def test_only_outdated_runtimes_and_databases_are_rebuilt(ann: Laptop, hosts: Lab) -> None:
    (host,) = hosts.boot(1)
    ann.create("greeter", 'healthy-for = "1s"\ndatabase = "postgresql"\nbackup-at = "never"\n')
    ann.commit("habitat/plan.toml", "[[source]]", 'deps = ["conda:python/3.12.3"]\n\n[[source]]')
    ann.stead("up", *naming([host]))
    first = list_releases(ann)
    assert list_outdated(ann) == []
    ann.commit()
    ann.stead("up", "--refresh")
    assert list_releases(ann) == first

    # The plan accepts the whole series, and the lock has an old version of it.
    for name in ("plan.toml", "conda.lock"):
        ann.commit(f"habitat/{name}", "conda:python/3.12.3", "conda:python/3.12")
    assert list_outdated(ann) == ["conda-python"]
    ann.stead("up", "--refresh")
    second = list_releases(ann)
    assert {name for name in first if first[name] != second[name]} == {"greeter"}

    # The database was built with an older version of one of its libraries.
    contents = "/hab/pkgs/greeter/conda-postgresql/*/*/CONDA_PACKAGES"
    hosts.feed(host, f"sed -i 's,/openssl-,&0.,' {contents}", b"")
    data_id = "stat -c %i.%W /hab/svc/greeter-postgresql/data/pgdata/PG_VERSION"
    data_before = hosts.run(host, data_id).stdout
    assert list_outdated(ann) == ["postgresql"]
    ann.stead("up", "--refresh", "--yes")
    third = list_releases(ann)
    assert {name for name in second if second[name] != third[name]} == {"greeter-postgresql"}
    assert hosts.run(host, data_id).stdout == data_before != ""
    # The new release shares the dependency that was edited above.
    hosts.feed(host, f"sed -i 's,/openssl-0[.],/openssl-,' {contents}", b"")
    assert list_outdated(ann) == []
