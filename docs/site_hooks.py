"""MkDocs hooks that add the repository's top-level pages, and make search work from disk."""

# ruff: noqa: INP001  # MkDocs loads this file by its path.

import json
import re
from pathlib import Path

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files
from mkdocs.structure.pages import Page

REPOSITORY = Path(__file__).parent.parent
TOP_LEVEL_PAGES = ("SECURITY.md", "CHANGELOG.md")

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
    """Add the top-level pages and the polyfill that mkdocs.yml names."""
    for name in TOP_LEVEL_PAGES:
        files.append(File.generated(config, name, abs_src_path=str(REPOSITORY / name)))
    [worker] = [file for file in files if Path(file.src_uri).match("workers/search.*.js")]
    [polyfill_path] = config.extra["polyfills"]
    polyfill = WORKER_POLYFILL % json.dumps(worker.content_string)
    files.append(File.generated(config, polyfill_path, content=polyfill))
    return files


def on_page_markdown(markdown: str, page: Page, **_: object) -> str:
    """Adapt links to and from the top-level pages, which the site has next to its index."""
    if page.file.src_uri in TOP_LEVEL_PAGES:
        return markdown.replace("](docs/", "](")
    names = "|".join(map(re.escape, TOP_LEVEL_PAGES))
    return re.sub(rf"\]\(\.\./((?:\.\./)*(?:{names}))", r"](\1", markdown)
