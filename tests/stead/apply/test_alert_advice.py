"""The command that an alert suggests reaches the fleet that has sent the alert."""

import shlex
from unittest.mock import patch

import pytest

from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.supervisor.simulated_programs import fails

pytestmark = pytest.mark.simulation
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
