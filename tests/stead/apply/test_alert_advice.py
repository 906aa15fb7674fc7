"""The command that an alert suggests reaches the fleet that has sent the alert."""

import shlex
from unittest.mock import patch

import pytest

from stead.hosts import local_backup_keys
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.data_worker import BACKUP_KEY, LOCATION
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.owners import owned_by
from tests.support.supervisor.simulated_programs import fails

pytestmark = pytest.mark.simulation
environ = fleet_files.environ
FILE = """
fleet.name = "{name}"
hosts = {{ h1 = ["web"] }}
service.web = {{ ident = "t/web", roles = ["web"] }}
environments.staging = {{ fleet.name = "fleet", hosts.h1 = ["web"] }}
"""


@pytest.mark.parametrize(
    ("environment", "first_word"), [("production", "stead"), ("staging", "STEAD_ENV=staging")]
)
def test_an_alert_of_staging_never_leads_to_production(tmp_path, environment, first_word):
    events = []

    async def notify(batch):
        events.extend(batch)
        return batch, None

    with (
        patch("supervisor.features.notifications.hooks.create_sender", return_value=notify),
        simulated_fleet(tmp_path, notify=("https://alerts.test/",)) as fleet,
    ):
        fleet.publish("t/web/1")
        host = fleet.add_host()
        text = FILE.format(name="fleet" if environment == "production" else "other")
        run(host, "apply", "-", "--yes", "--env", environment, stdin=text)
        host.stub_hook("web", "run", fails(1))
        host.exit("web", code=1)
        fleet.until("an alert is sent", lambda: any("next" in item.detail for item in events))

    advice = next(item.detail["next"] for item in events if "next" in item.detail)
    assert shlex.split(advice)[0] == first_word


@pytest.mark.long
def test_the_alerts_of_a_project_name_it_and_one_of_its_commands(tmp_path, environ, monkeypatch):
    events = []
    environ |= BACKUP_KEY
    monkeypatch.setattr(local_backup_keys, "get_state_dir", lambda: tmp_path / "state")

    async def notify(batch):
        events.extend(batch)
        return batch, None

    def await_alert(kind):
        fleet.until("an alert is sent", lambda: any(item.kind == kind for item in events))
        return next(item.detail for item in events if item.kind == kind)

    with (
        patch("supervisor.features.notifications.hooks.create_sender", return_value=notify),
        simulated_fleet(tmp_path, notify=("https://alerts.test/",)) as fleet,
    ):
        fleet.publish("t/web/1")
        first, second = fleet.add_hosts(2)
        fleet.wait(5)
        text = 'hosts = { h1 = ["web"], h2 = ["web"] }\n'
        text += f'fleet = {{ backup-to = "{LOCATION}", backup-at = "* * * * *" }}\n'
        text += 'service.web-staging = { ident = "t/web", roles = ["web"] }'
        with owned_by("web.staging"):
            fleet_files.create_token(fleet, environ)
            fleet_files.apply(fleet, text, "--yes")
        fleet.data_worker.problem = "the access key has expired"
        fleet.wait(120)
        assert await_alert("backup problem")["command"] == "stead backup --env staging"

        first.stub_hook("web-staging", "run", fails(1))
        first.exit("web-staging", code=1)

        alert = await_alert("crash loop")
        assert alert["project"] == "web-staging"
        assert alert["command"].startswith("stead ")
        assert "--env staging" in alert["command"]

        second.power_off()
        assert await_alert("host lost")["command"] == "stead host remove --env staging h2"
