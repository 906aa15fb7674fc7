"""Applying the file of `stead export --fleet` takes nothing away from a simulated fleet."""

import tomllib
from unittest.mock import patch

import pytest

from steadlib.errors import FormatError, UnavailableError
from supervisor.fleet.group_states import GroupStates
from supervisor.fleet.group_validation import GroupCheck
from supervisor.model.groups.config import ConfigDocument
from tests.support.fleet_keys.simulated_stage import simulated_stage
from tests.support.fleet_keys.site_rows import (
    CA,
    SECURE_SITE,
    choose_authority,
    renew,
    serve_authorities,
)
from tests.support.fleet_keys.situations import merge
from tests.support.sim.fleet.commands import list_readers, run, set_password
from tests.support.sim.fleet.fleet_files import (
    apply,
    create_token,
    environ,
    fleet,
    plan,
    read_stored_config,
    refuse,
)

__all__ = ["environ", "fleet"]  # Fixtures.

pytestmark = pytest.mark.simulation
ANCHOR = "# Our CA\n-----BEGIN CERTIFICATE-----\nb3Vycw==\n-----END CERTIFICATE-----\n"
FILE = """
[hosts]
h1 = ["db"]
[service.db]
ident = "t/db"
roles = ["db"]
[config."db.default"]
word = "good"
token = "hunter2"
pool.size = 5
"""


def export(fleet):
    return run(fleet.hosts[0], "export", "--fleet")


@pytest.fixture
def stage(tmp_path):
    """A fleet whose site has a private CA."""
    with simulated_stage(tmp_path, 1) as stage:
        serve_authorities(stage)
        (tmp_path / "ca.pem").write_text(ANCHOR)
        document = merge(tomllib.loads(stage.file), tomllib.loads(SECURE_SITE))
        document["fleet"] |= {"certificates": CA, "certificates-trust": "ca.pem"}
        assert stage.apply(document).returncode == 0
        (tmp_path / "ca.pem").unlink()
        yield stage


def test_the_hosts_keep_trusting_a_private_ca(stage):
    text = export(stage.fleet)

    apply(stage.fleet, text, "--dry-run")
    apply(stage.fleet, text)

    assert renew(stage) == {"issuer": CA, "trust": ANCHOR}


def test_a_trust_that_the_ring_has_lost_must_be_supplied(stage):
    choose_authority(CA, "--agree-tos")(stage)
    text = export(stage.fleet)
    document = tomllib.loads(text)

    assert "certificates-trust" in refuse(stage.fleet, text, FormatError.exit_code).stderr

    (stage.directory / document["fleet"]["certificates-trust"]).write_text(ANCHOR)
    assert stage.apply(document).returncode == 0
    assert renew(stage) == {"issuer": CA, "trust": ANCHOR}


def test_the_values_for_an_unreadable_package_are_hidden_and_stay(fleet):
    apply(fleet, FILE)
    before = read_stored_config(fleet, "db.default")
    with patch.object(
        GroupCheck, "_fetch_package", side_effect=UnavailableError("depot", "is off")
    ):
        text = export(fleet)

    assert "hunter2" not in text
    apply(fleet, text, "--dry-run")
    apply(fleet, text)
    assert read_stored_config(fleet, "db.default") == before


def test_an_unreadable_configuration_is_not_exported_as_an_empty_one(fleet):
    apply(fleet, FILE)
    unreadable = ConfigDocument(1, "", read_error="has not arrived")

    with patch.object(GroupStates, "get_current_config", return_value=unreadable):
        result = fleet.hosts[0].stead("export", "--fleet")

    assert (result.returncode, result.stdout) == (UnavailableError.exit_code, "")


def test_a_service_that_was_loaded_by_hand_is_left_alone(fleet):
    apply(fleet, FILE)
    run(fleet.hosts[0], "config", "apply", "web.default", "word=good")
    fleet.load("t/web")
    fleet.wait(30)
    processes = [host.process("web") for host in fleet.hosts]

    apply(fleet, export(fleet))

    assert all(processes)
    assert [host.process("web") for host in fleet.hosts] == processes
    assert read_stored_config(fleet, "web.default") == {"word": "good"}


def test_an_unreachable_host_keeps_its_services_secrets_and_vote(fleet, environ):
    h1, h2 = fleet.hosts
    h3 = fleet.add_host()
    fleet.wait(5)
    set_password(h1, "hidden-value", "--for", "h1,h2,h3")
    run(h1, "lease", "electorate", "db.default", "h1", "h2", "h3")
    fleet.wait(5)
    fleet.load("t/web")
    fleet.load("t/db", topology="leader")
    fleet.wait(30)
    create_token(fleet, environ)
    readers = list_readers(h1)
    h3.power_off()
    fleet.wait(60)
    text = export(fleet)

    assert set(plan(fleet, text)) == {"add host h1", "add host h2", "adopt db", "adopt web"}
    apply(fleet, text, "--yes")
    h3.power_on()
    fleet.wait(60)

    assert h3.process("web")
    assert h3.process("db")
    assert list_readers(h2) == readers
    assert len(h1.send_command("fleet inspect")["groups"]["db.default"]["electors"]) == 3
