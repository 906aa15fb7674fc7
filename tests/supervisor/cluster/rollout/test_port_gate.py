"""Test the check of an update's port with real processes and the kernel's socket tables."""

import pytest

from hart.ident import Ident
from hart.root import Root
from tests.support.ports import free_port
from tests.support.supervisor.overlap_clients import LISTEN, generate_load, install_web_release
from tests.support.supervisor.real_supervisor import run_supervisor

pytestmark = pytest.mark.slow
GROUP = "web.default"


def install(root, number, word, *, port, exported_port, listen):
    release = install_web_release(root, number, word, port, listen=listen, slow=0)
    package = root.package(Ident.parse(release))
    (package / "EXPORTS").write_text("port=exported\n")
    with (package / "default.toml").open("a") as defaults:
        defaults.write(f"exported = {exported_port}\n")
    return release


def deploy(host, release):
    def read_status():
        return host.send_command("deploy status", group=GROUP)

    host.send_command("deploy start", group=GROUP, release=release)
    host.until("the rollout ends", lambda: not read_status()["open"])
    return read_status()


@pytest.mark.parametrize("listen", [LISTEN, ""], ids=["passed socket", "own socket"])
def test_a_release_that_exports_a_closed_port_never_gets_the_requests(tmp_path, listen):
    root, port, closed_port = Root(tmp_path / "root"), free_port(), free_port()
    install(root, 0, "one", port=port, exported_port=port, listen=listen)
    options = (f"--listen-gossip=127.0.0.1:{free_port()}", "--http-disable", "--network=local")
    with run_supervisor(root, *options) as host:
        host.load("t/web", strategy="rolling", policy={"min_healthy_time": "1s"})
        with generate_load(port) as responses:
            good = install(root, 1, "two", port=port, exported_port=port, listen=listen)
            assert deploy(host, good)["result"] == "done"
            bad = install(root, 2, "three", port=port, exported_port=closed_port, listen=listen)
            status = deploy(host, bad)

    assert status["result"] == "rolled back"
    assert f"port {closed_port}" in str(status)
    assert responses.keys() == {"one", "two"}
