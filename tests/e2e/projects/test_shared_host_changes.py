"""A project replaces its only host, and leaves a host that another project uses."""

from __future__ import annotations

import pytest

from tests.support.lab.deployments import DOMAIN, FAST_ROLLOUT, SECRET
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(900)]


def test_a_project_moves_with_its_secrets_and_spares_another_project(ann: Laptop, lab: Lab) -> None:
    first, second, third = lab.boot(3)
    alias = first.removeprefix("deploy@")
    with (lab.folder / "ssh_config").open("a") as config:
        config.write(f"Host {alias}\n  User deploy\n")
    ann.create("greeter", FAST_ROLLOUT)
    ann.stead("up", f"--host={alias}", f"--domain={DOMAIN}", "--certificates=none")
    # The application quotes this secret when it crashes, and the rollback then drops it.
    assert "bad mood" not in ann.stead("set", "MOOD", stdin="bad mood", code=Exit.SERVICE_FAILED)
    ann.stead("set", "MOOD", stdin=SECRET)
    ann.stead("notify", stdin=lab.start_webhook()[0])
    ann.commit()

    # The only host is replaced, and passes on the release and all secrets.
    ann.stead("up", f"--host={second}", code=Exit.CONFLICT)
    assert lab.run(second, "ls -d /hab").stdout == ""
    ann.stead("up", f"--host={second}", "--yes")
    ann.commit()
    assert f"@{alias}" not in ann.all_output
    assert lab.get(second, DOMAIN, secure=False) == f"one {SECRET}"
    assert "web2" in lab.run(second, "stead config secret-readers stead.notifications").stdout
    assert lab.run(first, "systemctl is-enabled stead").stdout == "disabled\n"
    assert lab.run(second, "ls /hab/projects/.packages").stdout.startswith("greeter-greeter-")

    bob = ann.clone("bob").create("greeter", FAST_ROLLOUT, name="blog")
    bob.stead("up", f"--host={second}", f"--domain=blog.{DOMAIN}", "--certificates=none")
    ann.stead("host", "add", third)
    ann.stead("host", "remove", second, "--purge", "--yes")
    assert lab.get(second, f"blog.{DOMAIN}", secure=False) == "one fine"
    assert lab.get(third, DOMAIN, secure=False) == f"one {SECRET}"
    assert lab.run(second, "ls -d /hab/svc/greeter").stdout == ""
    assert lab.run(second, "grep -rlsF -f - /hab/svc /hab/sup", SECRET).stdout == ""

    # The ring of the new host knows the project, so the lost one is not replaced unasked.
    ann.commit()
    lab.power_off(third)
    ann.stead("up", f"--host={second}", code=Exit.CONFLICT)
