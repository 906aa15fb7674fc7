"""MkDocs hooks that add the repository's top-level pages, and set up the search."""

# ruff: noqa: INP001  # MkDocs loads this file by its path.

import json
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

REPOSITORY = Path(__file__).parent.parent
TOP_LEVEL_PAGES = ("SECURITY.md", "CHANGELOG.md")

# Factors for the scores of search results. The first prefix that matches a page's path applies.
SEARCH_BOOSTS = {
    "CHANGELOG.md": 0.6,
    "index.md": 0.6,
    "internals/": 0.5,
    "guides/upgrade.md": 0.8,
    "guides/aws": 0.8,
    "guides/troubleshooting-aws.md": 0.8,
    "reference/aws-": 0.8,
    "reference/commands.md": 0.85,
    "reference/depot-api.md": 0.7,
    "guides/": 1.05,
}

# Browsers refuse to start a worker from a file: URL, but accept the same code in a blob. Search is
# the theme's only worker.
WORKER_POLYFILL = """\
if (location.protocol === "file:") {
  window.Worker = class extends Worker {
    constructor() {
      super(URL.createObjectURL(new Blob([%s], { type: "text/javascript" })));
    }
  };
}
"""


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the top-level pages, the search ranking and the polyfill that mkdocs.yml names."""
    for name in TOP_LEVEL_PAGES:
        files.append(File.generated(config, name, abs_src_path=str(REPOSITORY / name)))
    [worker] = [file for file in files if Path(file.src_uri).match("workers/search.*.js")]
    ranking = Path(__file__).with_name("search_ranking.js").read_text(encoding="utf-8")
    worker.content_string += f"\n;{ranking}"
    [polyfill_path] = config.extra["polyfills"]
    polyfill = WORKER_POLYFILL % json.dumps(worker.content_string)
    files.append(File.generated(config, polyfill_path, content=polyfill))
    return files


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    """Set the page's search boost, and adapt links to and from the top-level pages."""
    for prefix, boost in SEARCH_BOOSTS.items():
        if page.file.src_uri.startswith(prefix):
            page.meta["search"] = {"boost": boost}
            break
    if page.file.src_uri in TOP_LEVEL_PAGES:
        return markdown.replace("](docs/", "](")
    names = "|".join(map(re.escape, TOP_LEVEL_PAGES))
    return re.sub(rf"\]\(\.\./((?:\.\./)*(?:{names}))", r"](\1", markdown)
