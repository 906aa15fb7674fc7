from collections.abc import Iterator

import pytest
from playwright.async_api import expect

from tests.support.fleet.dashboard import TIMEOUT_MS

PLAYWRIGHT_TIMEOUT_MS = 5000


@pytest.fixture(autouse=True)
def _wait_patiently() -> Iterator[None]:
    """Give each assertion about a page enough time for a busy machine."""
    expect.set_options(timeout=TIMEOUT_MS)
    yield
    expect.set_options(timeout=PLAYWRIGHT_TIMEOUT_MS)
