"""The built manual works when it is opened from disk."""

import asyncio
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.browser import browser_page, needs_chromium
from tests.support.paths import PROJECT

pytestmark = [pytest.mark.slow, needs_chromium]
RESULTS_MAX = 5


def build_site(directory: Path) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, "-m", "zensical", "build", "--strict"]
    return subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)


@pytest.fixture
def sources(tmp_path: Path) -> Path:
    shutil.copytree(PROJECT / "docs", tmp_path / "docs")
    shutil.copy(PROJECT / "mkdocs.yml", tmp_path)
    return tmp_path


async def search_all(site: Path, pages_by_query: dict[str, str]) -> None:
    """Wait until each query lists its page. Fail if anything outside the site is requested."""
    async with browser_page(site.as_uri()) as page:
        await page.goto((site / "guides/install.html").as_uri())
        await page.get_by_role("button", name="Search").first.click()
        for query, name in pages_by_query.items():
            await page.get_by_placeholder("Search").fill(query)
            result = f"li:nth-child(-n+{RESULTS_MAX}) > a[href*='/{name}.html?h=']"
            await page.locator(result).first.wait_for()


def test_search_works_offline_for_tasks_options_and_the_security_policy(sources: Path) -> None:
    assert build_site(sources).returncode == 0
    pages_by_query = {
        "report a vulnerability": "SECURITY",
        "secrecy": "threat-model",
        "changelog": "CHANGELOG",
        "redirect www": "domains",
        "--keep-latest-packages": "services",
    }
    asyncio.run(search_all(sources / "site", pages_by_query))


@pytest.mark.parametrize("target", ["missing.md", "guides/install.md#missing"])
def test_a_broken_link_fails_the_build(sources: Path, target: str) -> None:
    with (sources / "docs/index.md").open("a") as page:
        page.write(f"\n[Link]({target})\n")
    assert build_site(sources).returncode != 0
