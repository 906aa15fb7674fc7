"""The pages show the present cause of a failure."""

import os
import signal
from pathlib import Path

import pytest
from playwright.async_api import expect

from tests.support.browser import needs_chromium
from tests.support.fleet.watched_ring import (
    build_service_path,
    load_script,
    open_dashboard,
    watched_ring,
)

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300), pytest.mark.asyncio, needs_chromium]
# The service exits with an error while its data directory has the file `broken`.
FRAGILE = """#!/bin/sh
if [ -e {{pkg.svc_data_path}}/broken ]; then echo "cannot open the database"; exit 3; fi
exec sleep 100000
"""


async def test_failing_restarts_replace_the_signal_as_the_cause(tmp_path: Path) -> None:
    with watched_ring(tmp_path, 1) as ring:
        host = ring.members[0]
        load_script(host, "fragile", FRAGILE)
        async with open_dashboard(ring, "/") as page:
            (host.root.service("fragile") / "data/broken").touch()
            os.kill(host.service_status("fragile")["pid"], signal.SIGTERM)
            for path, selector in (
                ("/", "#incidents"),
                ("/", "#hosts"),
                ("/incidents", "#page"),
                ("/groups/fragile.default", "#page .notice.bad"),
                (build_service_path(host, "fragile"), "#page > .notice.bad:not([hidden])"),
            ):
                await page.goto(path)
                await expect(page.locator(selector)).to_contain_text("code 3")
                await expect(page.locator(selector)).not_to_contain_text("SIGTERM")
