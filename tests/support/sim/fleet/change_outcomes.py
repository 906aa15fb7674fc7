"""Helpers for testing how commands report the outcome of a change on a simulated fleet.

The test service has hooks that validate its configuration, secret, version and files, so a test can
make a change succeed, fail or take a long time.
"""

from __future__ import annotations

from supervisor.model.secrets import sealed

GROUP = "web.default"
# The service rejects the value "wrong", and needs 30 s to accept the value "slow".
CHECK = 'test "{0}" = wrong && exit 1\ntest "{0}" = slow && sleep 30\n'
VALUES = ("{{cfg.word}}", "{{cfg.password}}", "{{pkg.version}}", "$(cat {{pkg.svc_data_path}}/x)")
VALIDATING_HOOKS = {
    "hooks/init": "#!/bin/sh\n" + "".join(map(CHECK.format, VALUES)) + "true\n",
    "hooks/file-updated": "#!/bin/sh\n"
    + CHECK.format("$(cat {{pkg.svc_files_path}}/x)")
    + "true\n",
}


def start_group(fleet, count=2, strategy="rolling", files=VALIDATING_HOOKS):
    """Start the service on `count` hosts that can all read its password, and return them."""
    fleet.publish("t/web/1", files)
    fleet.load("t/web", strategy=strategy)
    hosts = fleet.add_hosts(count)
    fleet.until_serving()
    fleet.wait(3)
    readers = ",".join(host.name for host in hosts)
    assert set_secret(hosts[0], "initial", "--for", readers).returncode == 0
    fleet.wait(12)
    return hosts


def set_secret(host, value, *options):
    return host.stead(
        "config", "apply", "--secret", GROUP, "password", "--json", *options, stdin=value
    )


def upload(host, value, *options):
    path = host.root.path / "x"
    path.write_text(value)
    return host.stead("file", "upload", GROUP, str(path), "--json", *options)


def read_secret(host):
    return sealed.read(
        host.internals.records, host.internals.ring.identity.key, f"{GROUP}/password"
    )
