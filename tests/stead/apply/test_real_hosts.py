"""Apply a fleet file as CI does, to real supervisors with a real depot."""

import json

import pytest

from tests.support.gateway.remote_control import two_hosts
from tests.support.supervisor.real_depot import KEY, depot

pytestmark = [pytest.mark.slow, pytest.mark.long]
SCHEMA = {"additionalProperties": True, "properties": {"word": {"type": "string", "maxLength": 5}}}
FILE = """
[fleet]
depot = "{url}"
origin_keys = ['''{key}''']
[hosts]
h1 = ["app"]
[service.api]
ident = "t/api"
roles = ["app"]
[config."api.default"]
word = "{word}"
[secret.password]
keys = ["api.default:password"]
generate = true
"""


def test_the_first_file_is_validated_with_its_own_depot_and_key(tmp_path):
    with depot(tmp_path / "depot") as server, two_hosts(tmp_path) as fleet:
        files = {"config.schema.json": json.dumps(SCHEMA)}
        server.publish("t/api/1/20260101000000", files=files, both=True)
        environ = {"STEAD_ROOT": str(tmp_path / "ci"), "STEAD_SUP_URL": fleet.url(fleet.remote)}

        def apply(word, code, *options, role="administer"):
            text = FILE.format(url=server.url, key=KEY.public.text(), word=word)
            result = fleet.run("apply", "-", *options, stdin=text, role=role, **environ)
            assert result.returncode == code, result.stdout + result.stderr
            print(result.stdout, result.stderr)

        apply("good", 8, role="operate")
        apply("too long", 3)
        apply("good", 12, "--dry-run")
        assert not list(fleet.remote.root.keys.glob("t-*.pub"))
        apply("good", 0, "--yes")
        apply("good", 0, "--dry-run")
