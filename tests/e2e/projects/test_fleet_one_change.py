"""The hosts finish or undo a commit with several kinds of edits, although its command has died."""

import os
import signal
import subprocess

import pytest

from tests.support.lab.two_sites import NOTES, SHOP, create_repository, declare_host, writing
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(3000)]
NEW_DOMAIN = "new.example.test"
NETWORK_OFF = "private-network = false\n"
READ_URL = "cat /proc/$(pgrep -of app:app)/environ | tr '\\0' '\\n' | grep ^DATABASE_URL="
ROTATE = "--rotate=notes_postgresql"
PLAIN_SITE = 'import flask\n\napp = flask.Flask(__name__)\napp.get("/")(lambda: "notes")\n'
BAD_START = "raise SystemExit(1)\n"
NEW_PAGE = '\n\n@app.get("/new")\ndef new():\n    return "new"\n'


def observe(lab, ann, host):
    """Return the state of the release, the password, the private network and the domain."""
    rows = ann.json("--on", host, "svc", "status")
    return {
        "has_new_release": lab.get(host, NOTES, "/new") == "new",
        "login": lab.run(host, READ_URL).stdout.partition("@")[0],
        "in_tunnel": {
            row.get("address", "") not in ("", lab.address(host))
            for row in rows
            if row["service"] != "private-network"
        },
        "has_new_domain": lab.get(host, NEW_DOMAIN) == "notes",
    }


def publish_and_die(ann, *options):
    with ann.start("apply", "--yes", *options) as command:
        lines = []
        for line in command.stdout:
            lines.append(line)
            if line.startswith("published revision"):
                os.killpg(command.pid, signal.SIGKILL)
                return
    pytest.fail("".join(lines))


def test_a_release_a_password_the_network_and_a_domain_change_together(lab, ann):
    hosts = lab.boot(2)
    ann.uses_cached_servers = False
    create_repository(ann, hosts)
    lab.point_dns(NEW_DOMAIN, *hosts)
    ann.commit("fleet.toml", "[fleet]\n", f"[fleet]\n{NETWORK_OFF}")
    ann.run("apply", "--yes")
    before = [observe(lab, ann, host) for host in hosts]
    assert all(state["login"] for state in before)

    ann.commit("fleet.toml", NETWORK_OFF, "")
    ann.commit("fleet.toml", f'"{NOTES}"', f'"{NOTES}", "{NEW_DOMAIN}"')
    ann.commit("notes/app.py", "", NEW_PAGE + BAD_START)
    with writing(lab, hosts[1]) as (stored, failures), lab.send_requests(hosts[0], NOTES) as pages:
        publish_and_die(ann, ROTATE)
        until(
            "the change has failed",
            lambda: any(row.get("has_failed") for row in ann.json("fleet", "status", "--history")),
            within_s=600,
            interval_s=10,
        )
        until(
            "everything has returned",
            lambda: [observe(lab, ann, host) for host in hosts] == before,
            within_s=600,
            interval_s=10,
        )
        assert ann.run("status", code=None).returncode

        ann.commit("notes/app.py", BAD_START, "")
        publish_and_die(ann, ROTATE)
        until(
            "the hosts have finished",
            lambda: not ann.run("status", code=None).returncode,
            within_s=900,
            interval_s=10,
        )

    assert (failures, set(pages)) == ([], {"notes"})
    assert set(stored) <= set(lab.get(hosts[0], SHOP).split())
    for host, earlier in zip(hosts, before, strict=True):
        state = observe(lab, ann, host)
        assert state.pop("login") not in ("", earlier["login"])
        assert state == {"has_new_release": True, "in_tunnel": {True}, "has_new_domain": True}
    ann.run("apply", "--dry-run")


def test_a_host_returns_after_a_removal_that_another_command_has_finished(lab, ann):
    first, second = hosts = lab.boot(2)
    ann.create("greeter")
    (ann.folder / "stead.toml").unlink()
    (ann.folder / "fleet.toml").write_text(
        '[fleet]\nname = "greeter"\n[hosts]\n'
        + "".join(declare_host(host, "web") for host in hosts)
        + '[service.greeter]\nplan = "."\nroles = ["web"]\npublish = ["any"]\n'
    )
    ann.commit()
    ann.run("apply", "--yes")
    ann.commit("fleet.toml", declare_host(second, "web"), "")
    publish_and_die(ann)
    ann.run("apply", "--yes")

    ann.commit(
        "fleet.toml",
        declare_host(first, "web"),
        "".join(declare_host(host, "web") for host in hosts),
    )
    ann.run("apply", "--yes")

    assert lab.get(second, "greeter.test:8000", secure=False) == "one fine"
    ann.run("apply", "--dry-run")


def test_the_hosts_of_a_locked_ring_switch_to_another_authority(lab, ann, tmp_path):
    hosts = lab.boot(2)
    ann.create("two_sites/notes", name="notes")
    (ann.folder / "app.py").write_text(PLAIN_SITE)
    (ann.folder / "requirements.txt").write_text("Flask==3.1.2\ngunicorn==23.0.0\n")
    (ann.folder / "stead.toml").unlink()
    ann.run("plan", "init")
    lab.point_dns(NOTES, *hosts)
    authority = f'certificates = "{lab.authority.directory}"\n'
    authority += f'certificates-trust = "{lab.authority.trust}"\n'
    (ann.folder / "fleet.toml").write_text(
        '[fleet]\nname = "notes"\ncertificates = "internal"\n[hosts]\n'
        + "".join(declare_host(host, "web") for host in hosts)
        + f'[service.notes]\nplan = "."\nroles = ["web"]\ndomains = ["{NOTES}"]\n'
    )
    ann.commit()
    ann.run("apply", "--yes")
    ann.env["STEAD_OPERATOR_KEY"] = key = str(tmp_path / "operator")
    subprocess.run(["ssh-keygen", "-qt", "ed25519", "-N", "", "-C", "ann", "-f", key], check=True)
    ann.run("ring", "lock", f"{key}.pub")
    assert lab.get(hosts[0], NOTES) != "notes"  # Visitors do not trust the internal CA.

    ann.commit("fleet.toml", 'certificates = "internal"\n', authority)
    publish_and_die(ann)

    until(
        "the hosts serve the new certificate",
        lambda: all(lab.get(host, NOTES) == "notes" for host in hosts),
        within_s=300,
        interval_s=2,
    )
    ann.run("apply")
