"""Tests for the pure functions behind running a container image as a service.

They decide which written files are persistent data, and derive volumes, file owners, environment
variables and DNS settings.
"""

import pytest

from hart.image.launch import parse_request
from hart.image.launcher.network import DNS_ADDRESS, translate_resolver
from hart.image.owners import get_range_start, transfer_owner
from hart.image.rules import Volumes, Write, combine_volumes, is_data, suggest_volumes
from hart.image.settings import ImageSettings

ALWAYS_DATA = """
/tmp/shop.db /app/a.sqlite3-wal /app/data/a.json /app/.secret_key /app/state/000003.log
/wiki/.git/HEAD
/usr/lib/python3/site-packages/shop/db.sqlite3 /app/data/sessions/talk.json /tmp/uploads/a.png
"""
DATA_AFTER_THE_START = """
/app/notes/a.md /app/uploads/server.log /var/spool/mail/a /etc/shop/config.php
/app/static/media/a.png
"""
NEVER_DATA = """
/run/nginx.pid /var/log/a /tmp/sess_1 /app/__pycache__/a.pyc /root/.cache/a.db /usr/bin/curl
/etc/passwd /app/storage/framework/views/a.php /app/data/a.log /root/.bash_history
"""


@pytest.mark.parametrize("is_after_start", [False, True])
def test_persistent_data_is_distinguished_from_disposable_files(is_after_start) -> None:
    paths = (ALWAYS_DATA + DATA_AFTER_THE_START + NEVER_DATA).split()
    data = [path for path in paths if is_data(Write(path=path, is_after_start=is_after_start))]
    expected = ALWAYS_DATA + DATA_AFTER_THE_START if is_after_start else ALWAYS_DATA
    assert data == expected.split()


def test_modified_source_file_is_not_data() -> None:
    assert not is_data(Write(path="/app/main.py", is_new=False, is_after_start=True))
    assert is_data(Write(path="/app/config.php", is_new=False, is_after_start=True))


def test_suggested_volumes_do_not_cover_source_files() -> None:
    """/app/db also holds schema.sql, so only the database file in it becomes a volume."""
    image = ["/app/main.py", "/app/db/schema.sql", "/app/data/sample.json", "/app/notes/.keep"]
    paths = ["/app/db/a.db-wal", "/app/data/a", "/app/notes/2026/a", "/var/lib/shop/a", "/tmp/a.db"]

    def list_names(directory):
        return [path.rpartition("/")[2] for path in image if path.startswith(f"{directory}/")]

    assert suggest_volumes(paths, list_names) == Volumes(
        directories=("/app/data", "/app/notes", "/var/lib/shop"),
        files=("/app/db/a.db", "/tmp/a.db"),
    )


def test_nested_and_disposable_volumes_are_dropped() -> None:
    parts = (
        Volumes(directories=("/a/b", "/ab", "/c/d"), files=("/a/f",)),
        Volumes(directories=("/a",)),
    )
    assert combine_volumes(*parts, without=("/c",)) == Volumes(directories=("/a", "/ab"))


def test_restored_file_keeps_its_owner_inside_the_container() -> None:
    """A backup made by service user 998 is restored for user 990. Owners are (UID, GID) pairs.

    Each service user has a range of host IDs for its container. An ID in the old range keeps its
    offset in the new range. Any other ID becomes the service user's, which is the container's root.
    """
    old, new = get_range_start(998), get_range_start(990)
    assert transfer_owner((old + 33, 997), service_user=(990, 980)) == (new + 33, 980)
    assert transfer_owner((0, old + 65534), service_user=(990, 980)) == (990, new + 65534)


def test_container_inherits_hook_variables_but_not_host_variables() -> None:
    """The container gets the variables that the run hook changed, and Stead's own LEADER_TERM."""
    image = ImageSettings(root_digest="a", entrypoint=("/entry",), ports={"port": 80})
    initial = {"PATH": "/bin", "SSL_CERT_FILE": "/hab/ca.pem", "HOME": "/hab", "LEADER_TERM": "1"}
    exported = {"HOME": "/data", "EMPTY": "", "URL": "postgres://a:b@127.0.0.1:5433/a?b=c"}
    variables = [f"{name}={value}" for name, value in (initial | exported).items()]
    # The fields are the listen address, inbound ports, outbound ports, the argument count, the
    # arguments and the environment.
    words = [",", "8080,,", "6379,,,", "2", "a b", "", "PWD=/hab", *variables, ""]
    request = parse_request("\0".join(words).encode(), image, initial)
    assert request.argv == ["/entry", "a b", ""]
    assert request.environment == {"LEADER_TERM": "1", **exported}
    # Host port 8080 maps to the image's port 80. Port 5433 comes from the loopback URL.
    assert (request.inbound_ports, request.outbound_ports) == ([(8080, 80)], [5433, 6379])


def test_only_a_local_name_server_is_forwarded() -> None:
    """The result is the container's resolv.conf and the host's server to forward queries to."""
    remote = "search a.test\nnameserver 192.0.2.1\n"
    assert translate_resolver(remote) == (remote, "")
    assert translate_resolver("nameserver\t127.0.0.53") == (
        f"nameserver {DNS_ADDRESS}\n",
        "127.0.0.53",
    )
