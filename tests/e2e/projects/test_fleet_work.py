"""With default settings, no change of a Django and Celery application loses any of its work."""

import time

import pytest

from tests.support.lab.laptop import Exit
from tests.support.lab.mill import DOMAIN, Visitors, create_repository, write_fleet_file
from tests.support.lab.old_release import OldLaptop
from tests.support.release_builds import build_released

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(3600)]

MIGRATION = """\
from django.db import migrations


class Migration(migrations.Migration):
    dependencies = (("mill", "{parent}"),)
    operations = (migrations.RunSQL("{statement}"),)
"""


def add_migration(ann, name, parent, statement):
    path = ann.folder / f"mill/migrations/{name}.py"
    path.write_text(MIGRATION.format(parent=parent, statement=statement))
    ann.commit()
    return path


def rename(ann, old, new):
    ann.commit("fleet.toml", f"[service.{old}]", f"[service.{new}]")
    ann.commit("fleet.toml", f'"{old}.default"', f'"{new}.default"')


@pytest.mark.parametrize("host_count", [1, 3])
def test_no_change_loses_a_request_a_task_or_a_run_of_a_job(lab, ann, host_count):
    hosts = lab.boot(host_count)
    create_repository(ann)
    write_fleet_file(ann, *hosts)
    ann.run("apply", "--yes")
    visitors = Visitors(lab, hosts)

    def apply(page, code=0):
        visitors.slowest_page_s = 0.0
        ann.run("apply", "--yes", code=code)
        print(f"{time.strftime('%X')} the slowest page took {visitors.slowest_page_s:.1f} s")
        assert {visitors.request(number, "/") for number in range(host_count)} == {page}
        assert visitors.failures == []

    with visitors.visiting():
        ann.commit("mill/urls.py", "VERSION = 1", "VERSION = 2")
        apply("hello 2")
        add_migration(ann, "0002_slow", "0001_events", "SELECT pg_sleep(25)")
        apply("hello 2")
        broken = add_migration(ann, "0003_bad", "0002_slow", "SELECT pg_sleep(10); SELECT 1 / 0")
        apply("hello 2", Exit.SERVICE_FAILED)
        broken.unlink()
        ann.commit("fleet.toml", '"hello"', '"welcome"')
        apply("welcome 2")
        # The new name gets another port, unless the file names one.
        rename(ann, "mill", "works")
        ann.commit("fleet.toml", new='postgresql = { account = "mill", database = "mill" }\n')
        ann.commit("fleet.toml", new="port = 8001\n")
        apply("welcome 2")
        rename(ann, "works", "app")
        apply("welcome 2")

    visitors.assert_each_task_has_run_once()
    minutes = visitors.list_events("job")
    assert minutes == list(range(minutes[0], minutes[-1] + 1))
    assert minutes[-1] >= time.time_ns() // 60_000_000_000 - 2


def test_a_task_finishes_before_the_databases_on_another_host_stop(lab, ann):
    hosts = lab.boot(2)
    create_repository(ann)
    write_fleet_file(ann, *hosts)
    ann.commit("fleet.toml", '["web", "db"]', '["db"]')
    ann.run("apply", "--yes")
    visitors = Visitors(lab, hosts[1:])
    visitors.queue_task(0)

    ann.run("down", "--yes")

    ann.run("apply", "--yes")
    visitors.assert_each_task_has_run_once()


def test_running_work_finishes_before_a_restore_or_a_move_stops_its_database(lab, ann):
    first, second = lab.boot(2)
    create_repository(ann)
    write_fleet_file(ann, first, second)
    ann.commit("fleet.toml", '["web", "db"]', '["db"]')
    ann.run("apply", "--yes")
    ann.run("backup", "--service=postgresql")
    visitors = Visitors(lab, [second])
    visitors.request(0, "/queue/0")

    ann.run("restore", "--service=postgresql", "--yes")

    # The task has written to the data that was then replaced.
    assert visitors.list_events("task") == []
    assert not lab.run(second, "grep -r OperationalError /hab/svc/mill/logs").stdout
    ann.commit("fleet.toml", f'"{first}" = ["db"]', f'"{first}" = []')
    ann.commit("fleet.toml", f'"{second}" = ["web"]', f'"{second}" = ["web", "db"]')
    with visitors.visiting():
        ann.run("apply", "--yes")
    print(f"the slowest page took {visitors.slowest_page_s:.1f} s; failures: {visitors.failures}")
    visitors.assert_each_task_has_run_once()
    assert not lab.run(second, "grep -r OperationalError /hab/svc/mill/logs").stdout

    ann.commit("fleet.toml", new='[config."postgresql.default"]\nsettings.max_connections = 150\n')
    number = len(visitors.queued)
    visitors.queue_task(number)
    ann.run("apply", "--yes")
    visitors.assert_each_task_has_run_once()
    assert not lab.run(second, "grep -r OperationalError /hab/svc/mill/logs").stdout

    # The services outlive a supervisor that cannot be asked about them.
    socket = "/hab/sup/default/control.sock"
    lab.run_checked(second, f"mv {socket} {socket}.away")
    ann.run("down", "--yes", code=Exit.UNAVAILABLE)
    assert visitors.request(0, "/") == "hello 1"
    lab.run_checked(second, f"mv {socket}.away {socket}")
    assert ann.json("down", "--yes")["killed"] == []
    ann.run("down", "--yes")
    ann.run("down", "--purge", "--yes")


@pytest.mark.cold
@pytest.mark.parametrize("command", ["apply", "up"])
def test_an_upgrade_from_the_last_release_loses_nothing(lab, ann, command):
    hosts = lab.boot(2 if command == "apply" else 1)
    old = OldLaptop(lab, build_released("5c25f994"), ann.home)
    create_repository(old)
    if command == "apply":
        write_fleet_file(old, *hosts)
    else:
        settings = (
            f'name = "mill"\ncertificates = "none"\nhosts = {hosts}\ndomains = ["{DOMAIN}"]\n'
        )
        (old.folder / "stead.toml").write_text(settings)
        old.commit()
    old.run(command, "--yes")
    old.commit()
    ann.folder, visitors = old.folder, Visitors(lab, hosts)

    with visitors.visiting():
        ann.run(command, "--yes", code=Exit.CONFLICT)
        if command == "apply":
            ann.commit("fleet.toml", "[service.mill]\n", '[service.mill]\njobs = "once"\n')
            ann.commit("fleet.toml", new='[config."redis.default"]\ndurable = true\n')
            ann.run("apply", "--yes")
        else:
            ann.run("up", "--yes", "--refresh")
        assert visitors.failures == []
        ann.commit("mill/urls.py", "VERSION = 1", "VERSION = 2")
        ann.run(command, "--yes")

    assert (visitors.failures, visitors.request(0, "/")) == ([], "hello 2")
    visitors.assert_each_task_has_run_once()
