"""The form for a group's configuration, sent as a browser without scripts does, to a real
supervisor.
"""

from __future__ import annotations

import html
import json
import re
import urllib.error
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from supervisor.api.gateway.pages.context import COOKIE
from tests.support.ring.queries import OWN_PORTS, journal
from tests.support.supervisor.real_supervisor import Supervised, lay_package, supervised

pytestmark = pytest.mark.slow

SECRET = "hunter2-the-secret"
LONG = "x" * 3000
DECLARED = {
    "word": {"type": "string", "maxLength": 9},
    "long": {"type": "string"},
    "password": {"type": "string", "secret": True},
}
SCHEMA = json.dumps({"properties": DECLARED, "additionalProperties": True})


class Form:
    """The page of one operator. `text`: the last answer."""

    def __init__(self, host: Supervised, group: str, role: str = "operate") -> None:
        self.base = next(
            line["because"].split()[2]
            for line in journal(host)
            if line["because"].startswith("listening on ")
        )
        self.address, self.token = (
            f"/groups/{group}/configuration",
            host.ask("sup token create", name="ann", role=role)["token"],
        )
        self.status, self.text = self.send(None)

    def send(self, fields: dict[str, str] | None) -> tuple[int, str]:
        data = None if fields is None else urllib.parse.urlencode(fields).encode()
        request = urllib.request.Request(
            self.base + self.address,
            data,
            {"Cookie": f"{COOKIE}={self.token}", "Origin": self.base},
        )
        try:
            answer = urllib.request.build_opener().open(request, timeout=60)
        except urllib.error.HTTPError as error:
            answer = error
        with answer:
            self.status, self.text = answer.status, answer.read().decode()
        assert SECRET not in self.text
        return self.status, self.text

    def fields(self, button: str) -> dict[str, str]:
        """Of the form with this button, as the page has filled them."""
        form = next(
            each for each in self.text.split("<form") if f">{button}</button>" in each
        ).partition("</form>")[0]
        found = re.findall(r'<input [^>]*name="([^"]*)"[^>]* value="([^"]*)"', form)
        found += re.findall(
            r'<textarea [^>]*name="([^"]*)"[^>]*>\n(.*?)</textarea>', form, re.DOTALL
        )
        return {
            html.unescape(name): html.unescape(value).replace("\n", "\r\n") for name, value in found
        }

    def review(self, **typed: str) -> int:
        return self.send(
            self.fields("Preview changes") | {f"value:{key}": text for key, text in typed.items()}
        )[0]


@pytest.fixture
def host(tmp_path: Path) -> Iterator[Supervised]:
    root = Root(tmp_path)
    lay_package(root, "t/app/1.0/20260101000000", files={"config.schema.json": SCHEMA})
    lay_package(root, "t/plain/1.0/20260101000000")
    with supervised(root, *OWN_PORTS, "--no-mdns") as made:
        for name in ("app", "plain"):
            made.ask(
                "config apply",
                group=f"{name}.default",
                body=f'password = "{SECRET}"\nlong = "{LONG}"'.encode(),
                wait_s=0,
            )
            made.load(f"t/{name}")
        yield made


def stored(host: Supervised, name: str) -> dict[str, Any]:
    found: dict[str, Any] = host.ask(
        "config show", target=f"{name}.default", applied=True, reveal=True
    )["config"]
    return found


def test_a_change_is_shown_first_applied_once_and_leaves_hidden_values(host: Supervised) -> None:
    assert Form(host, "app.default", "view").status == 403
    form, before = Form(host, "app.default"), stored(host, "app")
    assert form.review() == 200
    assert "There are no changes" in form.text
    assert form.review(word="much too long") == 400
    assert form.fields("Preview changes")["value:word"] == "much too long"
    form.review(word="", long=f"{LONG}-the-end")
    assert "-the-end" in form.text.partition('id="changes"')[2].partition("</table>")[0]
    form.review(word="second", long=LONG)
    assert re.findall(r'<td class="wide"><code>(\w+)', form.text) == ["word"]
    assert stored(host, "app") == before
    applying = form.fields("Apply")
    for _ in range(2):
        assert "Done: the new configuration of app.default is saved" in form.send(applying)[1]
    assert stored(host, "app") == {"password": SECRET, "long": LONG, "word": "second"}
    assert [
        row["by"].partition("@")[0]
        for row in host.ask("config history", group="app.default")["rows"]
    ][:-1] == ["ann"]

    text = Form(host, "plain.default")
    text.review(**{"": 'added = "\\u202e"\r\n' + text.fields("Preview changes")["value:"]})
    text.send(text.fields("Apply"))
    assert stored(host, "plain") == {"password": SECRET, "long": LONG, "added": "\u202e"}


def test_a_change_meanwhile_is_not_undone_and_what_was_typed_stays(host: Supervised) -> None:
    form = Form(host, "app.default")
    host.ask("config apply", group="app.default", body=b'long = "theirs"', wait_s=0)
    assert form.review(word="mine") == 409
    shown = form.fields("Preview changes")
    assert (shown["value:word"], shown["value:long"]) == ("mine", "theirs")
    assert form.review() == 200
    host.ask(
        "config apply",
        group="app.default",
        body=b'password = "hidden, so the page looks the same"',
        wait_s=0,
    )
    assert form.send(form.fields("Apply"))[0] == 409
    assert "word" not in stored(host, "app")


def test_dates_stay_dates_in_a_list_that_is_edited(host: Supervised) -> None:
    host.ask(
        "config apply",
        group="app.default",
        body=b'days = [2026-12-24, "2026-12-25", 12:30:00]',
        wait_s=0,
    )
    for address, field in (("", "days"), ("?as=toml", "")):
        form = Form(host, "app.default", "administer")
        form.address += address
        form.send(None)
        form.review(
            **{
                field: form.fields("Preview changes")[f"value:{field}"].replace(
                    '"2026-12-25"', '"2026-12-25", 1'
                )
            }
        )
        form.send(form.fields("Apply"))
        form.address = "/groups/app.default/configuration"
        form.send(None)
        assert form.fields("Preview changes")["value:days"].startswith(
            '[2026-12-24, "2026-12-25", 1, '
        )
    assert (
        form.fields("Preview changes")["value:days"] == '[2026-12-24, "2026-12-25", 1, 1, 12:30:00]'
    )
