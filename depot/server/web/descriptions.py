"""Searching of package descriptions, and suggestions for misspelled names.

The catalog has no index of descriptions, so this module keeps one searchable string per package in
memory. Every match is checked again with the user's own permissions. Non-members can therefore
neither find a private package nor match the text of a private release.

Searching by name is implemented in catalog_pages.py.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from aiohttp import web
from msgspec import Struct

from depot.server.database.sqlite_reader import SqliteReader
from depot.server.web.catalog_pages import PackageSummary, find_newest, parse_manifest
from hart.ident import Ident
from steadlib.spelling import find_nearest, find_nearest_pair

# The number of characters indexed per description. 20,000 packages take at most 30 MB.
MAX_INDEXED_LENGTH: Final = 500
MAX_RESULTS: Final = 25  # The maximum number of results.
# The number of similar names to try when looking for one that the user may see.
MAX_SUGGESTION_ATTEMPTS: Final = 3

Name = tuple[str, str]  # An origin and a package name.


class DescriptionIndex(Struct, frozen=True):
    """A search index of the descriptions in each package's latest uploads.

    `last_package_id` is the highest package ID that has been indexed.
    """

    texts: dict[Name, str]
    last_package_id: int = 0

    def include_new_packages(self, reader: SqliteReader) -> DescriptionIndex:
        """Return an index that also covers the packages published since the last update.

        The latest public and the latest private release are both indexed, because different users
        see different ones.
        """
        query = """
            SELECT p.id, p.origin, p.name, p.manifest
            FROM packages p
            JOIN (
                SELECT max(id) AS id FROM packages WHERE id > ? GROUP BY origin, name, visibility
            ) n ON n.id = p.id
            ORDER BY p.id
        """
        rows = reader.fetch_all(query, self.last_package_id)
        if not rows:
            return self
        texts = dict(self.texts)
        for row in rows:
            name = row["origin"], row["name"]
            new_text = build_search_text(*name, parse_manifest(row["manifest"]).description)
            old_text = texts.get(name, "")
            if new_text not in old_text:
                # Keep the older text, which may be all that some users can see, up to a limit.
                texts[name] = f"{new_text}\n{old_text}"[: 3 * MAX_INDEXED_LENGTH]
        return DescriptionIndex(texts, rows[-1]["id"])


# A one-element list, so that the index can be replaced.
DESCRIPTIONS: Final = web.AppKey("descriptions", list[DescriptionIndex])


def build_search_text(origin: str, name: str, description: str) -> str:
    return f"{origin} {name} {description[:MAX_INDEXED_LENGTH]}".casefold()


def matches_all(terms: Sequence[str], words: str) -> bool:
    return all(term in words for term in terms)


def search_descriptions(
    reader: SqliteReader, index: DescriptionIndex, terms: Sequence[str]
) -> list[PackageSummary]:
    """Return the packages whose newest visible release matches all search terms."""
    results = list[PackageSummary]()
    candidates = sorted(name for name, words in index.texts.items() if matches_all(terms, words))
    for origin, name in candidates:
        package = find_newest(reader, Ident(origin, name))
        if package is None:
            continue
        details = parse_manifest(package.artifact.manifest)
        if matches_all(terms, build_search_text(origin, name, details.description)):
            results.append(PackageSummary(origin, name, package, details))
        if len(results) == MAX_RESULTS:
            break
    return results


def suggest_name(reader: SqliteReader, index: DescriptionIndex, search_text: str) -> str:
    """Suggest a similar name, such as `redis` or `acme/redis`, or return an empty string."""
    names = set(index.texts)
    for _ in range(MAX_SUGGESTION_ATTEMPTS):
        if "/" in search_text:
            full_names = (f"{origin}/{name}" for origin, name in names)
            suggestion = find_nearest_pair(search_text, full_names, "/")
            matches = [(origin, name) for origin, name in names if f"{origin}/{name}" == suggestion]
        else:
            suggestion = find_nearest(search_text, (name for _, name in names))
            matches = [(origin, name) for origin, name in names if name == suggestion]
        if suggestion is None:
            return ""
        if any(find_newest(reader, Ident(*candidate)) for candidate in matches):
            return suggestion
        names.difference_update(matches)
    return ""
