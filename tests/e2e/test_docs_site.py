"""The built manual works when it is opened from disk."""

import asyncio
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.browser import browser_page, needs_chromium
from tests.support.paths import PROJECT


@pytest.fixture
def site(tmp_path: Path) -> Path:
    command = [sys.executable, "-m", "mkdocs", "build", "--quiet", "--site-dir", str(tmp_path)]
    subprocess.run(command, cwd=PROJECT, check=True)
    return tmp_path


async def search(site: Path, query: str) -> str:
    """Return the URL of the best result. Fail if the page requests anything outside the site."""
    async with browser_page(site.as_uri(), expected="blob:") as page:
        await page.goto((site / "guides/install.html").as_uri())
        await page.get_by_role("textbox", name="Search").press_sequentially(query)
        words = "+".join(re.findall(r"\w+", query))
        result = page.locator(f".md-search-result a[href*='h={words}']").first
        return await result.get_attribute("href") or ""


@pytest.mark.slow
@needs_chromium
def test_offline_search_finds_the_security_policy_and_the_changelog(site: Path) -> None:
    assert "/SECURITY.html" in asyncio.run(search(site, "defend"))
    assert "/threat-model.html" in asyncio.run(search(site, "secrecy"))
    assert "/CHANGELOG.html" in asyncio.run(search(site, "changelog"))


@pytest.mark.slow
@needs_chromium
def test_search_understands_word_forms_synonyms_and_options(site: Path) -> None:
    assert "/domains.html" in asyncio.run(search(site, "redirecting www"))
    # The manual says "arithmetic", so only the synonym can match.
    assert "/templates.html" in asyncio.run(search(site, "math"))
    assert "/services.html" in asyncio.run(search(site, "--keep-latest-packages"))
