"""Apply commits of a fleet file, and their reverts, to examples/three-tier under write load.

Run pytest with `-s` to see the duration and the writes of each `stead apply`.
"""

import pytest

from steadlib.errors import EXIT_DIFFERS, ServiceError
from supervisor.base import clock
from tests.support.fleet.namespaces import find_namespace_obstacle
from tests.support.plans.three_tier import start_three_tiers, summarize
from tests.support.plans.three_tier_commits import CLIENT, HEADER, ThreeTiersInGit, build_releases

pytestmark = [
    pytest.mark.network,
    pytest.mark.timeout(1500),
    pytest.mark.skipif(bool(skip_reason := find_namespace_obstacle()), reason=skip_reason),
]


def release_with_required_setting(file):
    file["service"]["api"]["ident"] = "acme/api/1.1.0"
    file["config"]["api.default"] = {"region": "north"}


def release_with_secret_and_bind(file):
    """The release starts only if it can log in to a new account through the new bind."""
    file["service"]["api"]["ident"] = "acme/api/1.2.0"
    file["service"]["api"]["binds"].append("audit:postgresql.default")
    keys = ["postgresql.default:accounts.audit.password", "api.default:audit_password"]
    file["secret"]["audit_password"] = {"keys": keys, "generate": True}


def change_two_services(file):
    file["service"]["api"] |= {"ident": "acme/api/1.3.0", "limits": {"nofile": 2000}}
    file["service"]["nginx"]["update"]["min_healthy_time"] = "3s"
    file["config"]["nginx.default"]["directives"] = [f"add_header {HEADER} second"]


def break_second_service(file):
    """The API changes first, because nginx binds it. nginx then rejects its configuration."""
    release_with_required_setting(file)
    file["service"]["api"]["limits"]["nofile"] = 3000
    file["service"]["nginx"]["update"]["min_healthy_time"] = "3s"
    file["config"]["nginx.default"]["directives"] = [f"add_header {HEADER} third", "typo on"]


# The exit code of each commit. Every revert must succeed.
EDITS = {
    release_with_required_setting: 0,
    release_with_secret_and_bind: 0,
    change_two_services: 0,
    break_second_service: ServiceError.exit_code,
}


def apply_head(system, *, code):
    """Apply the last commit, and return the instances that it has restarted."""
    processes, began_at = system.list_processes(), clock.wall()

    system.apply(code=code)

    # The fleet must be in its final state as soon as the command exits.
    assert system.list_differences("HEAD~" if code else "HEAD") == []
    duration_s = clock.wall() - began_at
    system.apply("--dry-run", code=EXIT_DIFFERS if code else 0)
    outcome = check_writes(system, since=began_at)
    print(f"{system.git('log', '-1', '--format=%s'):42} {duration_s:3.0f} s  {outcome}", flush=True)
    return {key for key, pid in system.list_processes().items() if pid != processes[key]}


def check_writes(system, *, since):
    """Require that no write has ever failed or been lost, and summarize the recent ones."""
    writes = list(system.writes[CLIENT])
    outcome = summarize(writes, since, set(system.query("SELECT number FROM orders")))
    assert [write for write in writes if write.error] == []
    assert outcome.lost == 0
    return outcome


def test_each_commit_and_its_revert_change_the_whole_fleet_and_fail_no_write(tmp_path):
    with start_three_tiers(tmp_path, ThreeTiersInGit, build_releases()) as system:
        api_instances = {(number, "api") for number in system.hosts}
        assert system.list_differences("HEAD") == []

        for edit, code in EDITS.items():
            edit(system.file)
            system.commit(edit.__name__)
            assert system.list_differences("HEAD") != []
            assert apply_head(system, code=code) == api_instances

            system.revert()
            assert apply_head(system, code=0) == (set() if code else api_instances)

        system.settle()
        assert system.list_differences("HEAD") == []
        print(f"{'in total':49} {check_writes(system, since=0)}")
