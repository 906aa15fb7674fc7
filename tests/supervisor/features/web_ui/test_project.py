"""The page of a declared project, and what its button lets the role `operate` do."""

import re
from unittest.mock import AsyncMock, patch
from urllib.parse import urlencode

import pytest
from aiohttp.test_utils import make_mocked_request

from steadlib.errors import DeniedError
from supervisor.features.web_base.context import build_cookie_name
from supervisor.features.web_ui import pages
from tests.support.sim.fleet.projects import GOOD, NEWER, shop

__all__ = ["shop"]  # a fixture
pytestmark = [pytest.mark.simulation, pytest.mark.long]


def create_token(shop, role):
    return shop.run("sup", "token", "create", "--name", role, "--role", role).stdout.strip()


def visit(shop, token, path, form=None):
    headers = {"Host": "h1", "Origin": "http://h1", "Cookie": f"{build_cookie_name('h1')}={token}"}
    request = make_mocked_request("POST" if form else "GET", path, headers=headers)
    with patch.object(pages, "read_body", AsyncMock(return_value=urlencode(form or {}).encode())):
        return shop.host._run(pages.handle_request(shop.host.internals, request))


def find_rollback_form(shop, token):
    page = visit(shop, token, "/projects/shop")
    assert page.status == 200, page.text
    for form in re.findall(r"<form.*?</form>", page.text, re.DOTALL):
        if "expected_revision" in form:
            return dict(re.findall(r'name="(\w+)" value="([^"]*)"', form))
    return None


def test_an_operator_rolls_back_the_last_deployment_once(shop):
    shop.up()
    token = create_token(shop, "operate")
    assert 'href="/projects/shop"' in visit(shop, token, "/").text
    assert find_rollback_form(shop, token) is None
    shop.run("set", "password", stdin="hidden-value")
    shop.up(NEWER)
    assert "hidden-value" not in visit(shop, token, "/projects/shop").text
    assert find_rollback_form(shop, create_token(shop, "view")) is None
    form = find_rollback_form(shop, token)

    assert visit(shop, token, "/actions", form).status == 303

    shop.fleet.wait(60)
    assert shop.read_running("release") == GOOD
    assert shop.read_json("releases")[0]["by"].startswith("operate")
    assert find_rollback_form(shop, token) is None
    assert visit(shop, token, "/actions", form | {"id": "1" * 32}).status == 409


@pytest.mark.parametrize(
    ("domain", "fields"),
    [
        ("shop.example.org", {"command": "project rollback", "number": 1}),
        ("shop.example.org", {"command": "project set", "body": b"word = 'x'"}),
        ("new.example.org", {"command": "project rollback"}),
    ],
)
def test_an_operator_can_make_no_other_change(shop, domain, fields):
    shop.up()
    shop.up(NEWER, domain=domain)
    request = {"owner": "shop", "expected_revision": 2, **fields}
    call = {"token": create_token(shop, "operate"), "id": "1" * 32, "request": request}

    with pytest.raises(DeniedError, match="administer"):
        shop.host.send_command("remote", call=call)
