"""Tests of the dashboard's configuration form, submitted to a real supervisor without
JavaScript.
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
from supervisor.features.web_base.context import build_cookie_name
from tests.support.ring.queries import EPHEMERAL_PORTS, read_journal_entries
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor

pytestmark = pytest.mark.slow

SECRET = "hunter2-the-secret"
LONG = "x" * 3000
PROPERTIES = {
    "word": {"type": "string", "maxLength": 9},
    "long": {"type": "string"},
    "password": {"type": "string", "secret": True},
}
SCHEMA = json.dumps({"properties": PROPERTIES, "additionalProperties": True})


class Form:
    """One operator's form. `status` and `text` hold the last response."""

    def __init__(self, host: RealSupervisor, group: str, role: str = "operate") -> None:
        self.base = next(
            line["because"].split()[2]
            for line in read_journal_entries(host)
            if line["because"].startswith("listening on ")
        )
        self.address, self.token = (
            f"/groups/{group}/configuration",
            host.send_command("sup token create", name="ann", role=role)["token"],
        )
        self.status, self.text = self.send(None)

    def send(self, fields: dict[str, str] | None) -> tuple[int, str]:
        data = None if fields is None else urllib.parse.urlencode(fields).encode()
        request = urllib.request.Request(
            self.base + self.address,
            data,
            {"Cookie": f"{build_cookie_name(self.base)}={self.token}", "Origin": self.base},
        )
        try:
            response = urllib.request.build_opener().open(request, timeout=60)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            self.status, self.text = response.status, response.read().decode()
        assert SECRET not in self.text
        return self.status, self.text

    def fields(self, button: str) -> dict[str, str]:
        """Return the fields that a click on this button submits."""
        form = self.text.partition('<form id="settings"')[2].partition("</form>")[0]
        (attributes,) = re.findall(f"<button([^>]*)>{button}</button>", self.text)
        pairs = re.findall(r'<input [^>]*name="([^"]*)"[^>]* value="([^"]*)"', form)
        pairs += re.findall(r'name="([^"]*)" value="([^"]*)"', attributes)
        pairs += re.findall(
            r'<textarea [^>]*name="([^"]*)"[^>]*>\n(.*?)</textarea>', form, re.DOTALL
        )
        return {
            html.unescape(name): html.unescape(value).replace("\n", "\r\n") for name, value in pairs
        }

    def preview(self, **inputs: str) -> int:
        return self.send(
            self.fields("Preview changes") | {f"value:{key}": text for key, text in inputs.items()}
        )[0]


@pytest.fixture
def host(tmp_path: Path) -> Iterator[RealSupervisor]:
    root = Root(tmp_path)
    install_package(root, "t/app/1.0/20260101000000", files={"config.schema.json": SCHEMA})
    install_package(root, "t/plain/1.0/20260101000000")
    with run_supervisor(root, *EPHEMERAL_PORTS, "--no-mdns") as supervisor:
        for name in ("app", "plain"):
            supervisor.send_command(
                "config apply",
                group=f"{name}.default",
                body=f'password = "{SECRET}"\nlong = "{LONG}"'.encode(),
                wait_s=0,
            )
            supervisor.load(f"t/{name}")
        yield supervisor


def get_stored_config(host: RealSupervisor, name: str) -> dict[str, Any]:
    config: dict[str, Any] = host.send_command(
        "config show", target=f"{name}.default", applied=True, reveal=True
    )["config"]
    return config


def test_change_is_previewed_applied_once_and_preserves_secrets(host: RealSupervisor) -> None:
    # A viewer cannot open the form.
    assert Form(host, "app.default", "view").status == 403
    form, before = Form(host, "app.default"), get_stored_config(host, "app")
    assert form.preview() == 200
    assert "There are no changes" in form.text
    # An invalid value is rejected but stays in the form.
    assert form.preview(word="much too long") == 400
    assert form.fields("Preview changes")["value:word"] == "much too long"
    # A change at the end of a long value is visible in the preview.
    form.preview(word="", long=f"{LONG}-the-end")
    assert "-the-end" in form.text.partition('id="changes"')[2].partition("</table>")[0]
    # The preview lists only the changed key and stores nothing.
    form.preview(word="second", long=LONG)
    assert re.findall(r'<td class="wide"><code>(\w+)', form.text) == ["word"]
    assert get_stored_config(host, "app") == before
    # Submitting twice adds only one version, by ann, to the fixture's initial version.
    apply_fields = form.fields("Apply")
    for _ in range(2):
        assert (
            "accepted: the new configuration of app.default is saved" in form.send(apply_fields)[1]
        )
    assert get_stored_config(host, "app") == {"password": SECRET, "long": LONG, "word": "second"}
    assert [
        row["by"].partition("@")[0]
        for row in host.send_command("config history", group="app.default")["rows"]
    ][:-1] == ["ann"]

    # Without a schema, the form is a single TOML field whose key is the empty string.
    toml_form = Form(host, "plain.default")
    toml_form.preview(
        **{"": 'added = "\\u202e"\r\n' + toml_form.fields("Preview changes")["value:"]}
    )
    toml_form.send(toml_form.fields("Apply"))
    assert get_stored_config(host, "plain") == {"password": SECRET, "long": LONG, "added": "\u202e"}


def test_concurrent_change_causes_a_conflict_and_keeps_the_user_input(host: RealSupervisor) -> None:
    form = Form(host, "app.default")
    host.send_command("config apply", group="app.default", body=b'long = "theirs"', wait_s=0)
    assert form.preview(word="mine") == 409
    fields = form.fields("Preview changes")
    assert (fields["value:word"], fields["value:long"]) == ("mine", "theirs")
    assert form.preview() == 200
    host.send_command(
        "config apply",
        group="app.default",
        body=b'password = "hidden, so the page looks the same"',
        wait_s=0,
    )
    assert form.send(form.fields("Apply"))[0] == 409
    assert "word" not in get_stored_config(host, "app")


def test_editing_a_list_preserves_date_values(host: RealSupervisor) -> None:
    host.send_command(
        "config apply",
        group="app.default",
        body=b'days = [2026-12-24, "2026-12-25", 12:30:00]',
        wait_s=0,
    )
    # Insert a 1 into the list twice: through its own field, then through the TOML editor.
    for address, field in (("", "days"), ("?as=toml", "")):
        form = Form(host, "app.default", "administer")
        form.address += address
        form.send(None)
        form.preview(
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
