"""Find the address at which SSH reaches a host without a detour."""

from unittest.mock import Mock

import pytest

from stead.hosts.ssh import Ssh


@pytest.mark.parametrize(
    ("config", "address"),
    [
        ({"port": "22"}, "web1"),
        ({"port": "2200"}, "web1"),
        ({"port": "2222"}, ""),
        ({"proxyjump": "bastion"}, ""),
        ({"proxycommand": "aws ssm start-session"}, ""),
    ],
)
def test_jump_host_or_forwarded_port_is_not_a_direct_route(config, address):
    ssh = Mock(_config={"hostname": "web1", **config})
    # This is $SSH_CONNECTION. The server listens on 2200, so port 2222 must be forwarded.
    ssh.run.return_value = "192.0.2.1 50000 192.0.2.2 2200\n"
    assert Ssh.find_direct_address(ssh) == address
