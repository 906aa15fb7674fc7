"""Request handlers for the depot's web pages.

Pages are served one level above the API prefix, for example at `/` if the prefix is `/v1`. They
show only what the user could also read through the API. The queries are in catalog_pages.py, and
the layout is in `steadlib/web/`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import lru_cache
from io import BufferedReader
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, urlsplit

from aiohttp import web

from depot import routes
from depot.server.access import Role, Scope, Verb
from depot.server.database.catalog import Package, PackageQuery
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.lifecycle.components import read_components
from depot.server.lifecycle.dependants import find_dependents
from depot.server.lifecycle.notices import serialize_notices
from depot.server.request import RequestContext
from depot.server.store import now_us
from depot.server.web import catalog_pages, notice, release_status
from depot.server.web.account_pages import has_role
from depot.server.web.descriptions import DESCRIPTIONS, search_descriptions, suggest_name
from hart.archive.contents import PackagedFile, contents
from hart.artifact import read_header
from hart.evidence.components import Purl
from steadlib import limits
from steadlib.errors import NotFoundError, SteadError
from steadlib.web.browser_scheme import get_browser_scheme

if TYPE_CHECKING:
    from steadlib.web.pages import Pages

type PageHandler = Callable[[RequestContext], Awaitable[web.StreamResponse]]
RECENT_PACKAGES_SHOWN: Final = 12  # The number of packages on the home page.
KEYS_SHOWN: Final = 10  # The number of signing keys shown for an origin.
FILES_PER_PAGE: Final = 200  # The number of a release's files shown per page.
READ_ONLY_WARNING: Final = (
    "This depot is read-only because its disk failed: hosts can install packages, but nothing can "
    "be changed. Check the disk, then restart the depot."
)


def get_page_prefix(prefix: str) -> str:
    """Return the URL prefix of the web pages for a given API prefix."""
    return prefix.rpartition("/")[0]


@lru_cache(maxsize=4)
def _load_pages(base: str) -> Pages:
    from steadlib.web.pages import Pages

    pages = Pages(Path(__file__).parent / "templates", base=base, site="Stead depot")
    pages.precompile()
    return pages


def load_templates_before(page: PageHandler) -> PageHandler:
    """Wrap a page handler so that the first request loads the templates in a thread.

    Loading is deferred because a depot that serves only API clients never needs the templates.
    """

    async def wrapper(context: RequestContext) -> web.StreamResponse:
        if not _load_pages.cache_info().currsize:
            await asyncio.to_thread(_load_pages, get_page_prefix(context.depot.prefix))
        return await page(context)

    return wrapper


def _render(
    prefix: str, template: str, values: dict[str, object], status: int = 200
) -> web.Response:
    from steadlib.web.pages import HEADERS

    text = _load_pages(get_page_prefix(prefix)).render(template, values | {"now_us": now_us()})
    return web.Response(text=text, status=status, content_type="text/html", headers=HEADERS)


def _capitalize(text: str) -> str:
    """Capitalize a sentence, unless it begins with a name such as `acme/web`."""
    first_word = text.partition(" ")[0]
    if not first_word.isalpha():
        return text
    return text[:1].upper() + text[1:]


def _get_return_url(context: RequestContext, *, is_submission: bool) -> str:
    """Return the page to go back to after an error, or an empty string if it is unknown.

    For a form submission, this is the page that contains the form.
    """
    referrer = urlsplit(context.request.headers.get("Referer", ""))
    if not is_submission:
        return context.request.path_qs
    if not referrer.path:
        return ""
    query_suffix = f"?{referrer.query}" if referrer.query else ""
    return context.safe_redirect_path(referrer.path + query_suffix)


def _describe_error(error: SteadError, status: int) -> tuple[str, str]:
    """Return the heading and the explanation for an error page."""
    subject = error.thing
    heading = {404: "Not found", 401: "Sign-in required"}.get(status, _capitalize(subject))
    if subject.lower() == heading.lower():
        message = error.cause
    elif status == 404:
        message = f"{subject} {error.cause}"
    else:
        message = f"{subject}: {error.cause}"
    return heading, f"{_capitalize(message)}."


def error_page(context: RequestContext, error: SteadError) -> web.Response:
    """Render an error page that explains what failed, why, and where to go next."""
    status = routes.status_of(error)
    home_url = f"{get_page_prefix(context.depot.prefix)}/"
    is_submission = context.request.method not in ("GET", "HEAD")
    return_url = _get_return_url(context, is_submission=is_submission)
    heading, cause = _describe_error(error, status)
    advice = error.next
    links = {"Go to the home page": home_url}
    sign_in = {"Sign in": f"{home_url}sign-in?next={quote(return_url or home_url, safe='')}"}
    # The error can suggest helpful pages as a mapping from link text to path.
    if isinstance(extra_links := error.data.get("links"), dict):
        links = {str(text): f"{home_url}{page}" for text, page in extra_links.items()} | links
    if is_submission and return_url:
        links = {"Back to the previous page": return_url, **links}
    if status == 401 and context.token is None:
        cause = (
            "You must sign in to do this. If you were signed in, your session has expired. "
            "Nothing was changed."
        )
        advice = ""
        links = sign_in | links
    elif status == 404 and context.token is None:
        advice = advice or "if it is private, sign in to see it"
        links |= sign_in
    elif isinstance(needs := error.data.get("needs"), dict) and "member" in needs:
        # The account lacks a role, so a different token would not help.
        advice = _advise_on_missing_role(needs)
    return render_page(
        context,
        "error.html",
        status,
        heading=heading,
        cause=cause,
        next=advice,
        links=links,
        here=return_url or home_url,
    )


def _advise_on_missing_role(needs: dict[str, Any]) -> str:
    """Explain how to get a role, given the `needs` data of a DeniedError from access.py.

    `member` is the account that lacks `role` in `origin`, and `account` is the origin's owner.
    """
    if "invited" in needs:
        return "accept the invitation on your account page"
    origin, member, role = needs["origin"], needs["member"], needs["role"]
    if "has" in needs:  # The account is already a member, but with a lower role.
        command = f"stead origin role {origin} {member} {role}"
    else:
        command = f"stead origin invite {origin} {member} --role {role}"
    return f"ask {needs['account']} to run: {command}"


def render_page(
    context: RequestContext, template: str, status: int = 200, **values: Any
) -> web.Response:
    """Render a template with the values that every page needs for the current user."""
    common = {
        "query": "",
        "address": _get_public_url(context),
        "api": context.depot.prefix,
        "here": context.request.path_qs,  # The page to which forms redirect afterwards.
        "account": context.token.account if context.token else "",
        "notice": notice.read_message(context.request),
        "warning": READ_ONLY_WARNING if context.depot.store.read_only else "",
    }
    response = _render(context.depot.prefix, template, common | values, status)
    if common["notice"]:
        notice.clear(response)
    return response


def _get_public_url(context: RequestContext) -> str:
    """Return the depot's URL as the browser sees it, for use in example commands.

    Behind a reverse proxy, the proxy's headers determine whether the scheme is HTTPS.
    """
    request = context.request
    scheme = get_browser_scheme(request.headers, request.scheme)
    return f"{scheme}://{request.host}{get_page_prefix(context.depot.prefix)}"


def get_offset(context: RequestContext) -> int:
    return max(context.range_offset(), 0)


async def get_user_role(context: RequestContext, origin: str) -> Role | None:
    """Return the user's role in an origin, or None for a non-member.

    A token whose scopes do not cover `read` is treated as a non-member.
    """
    token = context.token
    if token is None or not token.allows(Scope(Verb.READ)):
        return None
    return await context.read(lambda reader: reader.get_role(token.account_id, origin))


async def show_home(context: RequestContext) -> web.Response:
    packages = await context.read(
        lambda reader: catalog_pages.list_recent(reader, RECENT_PACKAGES_SHOWN)
    )
    return render_page(context, "home.html", packages=packages)


async def search(context: RequestContext) -> web.Response:
    """Show matches by name, followed by matches by description.

    If nothing matches, suggest a similarly spelled name.
    """
    text = context.request.query.get("q", "").strip()
    start = get_offset(context)
    terms = tuple(text.casefold().replace("/", " ").split())[: limits.SEARCH_TERMS_MAX]
    hits: list[catalog_pages.PackageSummary] = []
    related: list[catalog_pages.PackageSummary] = []
    total = 0
    suggestion = ""
    if exact := await context.read(lambda reader: catalog_pages.find_by_version(reader, text)):
        hits, total, start = [exact], 1, 0
    elif terms:
        hits, total = await context.read(
            lambda reader: catalog_pages.list_names(
                reader, PackageQuery(search_terms=terms, distinct=True), start
            )
        )
        if start + len(hits) == total:  # This is the last page.
            related, suggestion = await _search_related(
                context, terms, text, {(result.origin, result.name) for result in hits}
            )
    return render_page(
        context,
        "search.html",
        query=text,
        found=hits,
        also=related,
        similar="" if hits or related else suggestion,
        start=start,
        total=total,
        count=catalog_pages.PAGE_SIZE,
    )


async def _search_related(
    context: RequestContext,
    terms: tuple[str, ...],
    search_text: str,
    name_matches: set[tuple[str, str]],
) -> tuple[list[catalog_pages.PackageSummary], str]:
    """Return further packages that match by description, and a spelling suggestion if none do."""
    index_holder = context.request.app[DESCRIPTIONS]

    def find(reader: SqliteReader) -> tuple[list[catalog_pages.PackageSummary], str]:
        index = index_holder[0].include_new_packages(reader)
        index_holder[0] = index
        matches = [
            result
            for result in search_descriptions(reader, index, terms)
            if (result.origin, result.name) not in name_matches
        ]
        if matches or name_matches:
            return matches, ""
        return matches, suggest_name(reader, index, search_text)

    return await context.read(find)


async def show_origin(context: RequestContext) -> web.Response:
    name = context.path_parameter("origin")
    start = get_offset(context)
    origin = await context.read(lambda reader: reader.get_origin(name))
    if origin is None:
        raise NotFoundError(f"origin {name}", "does not exist")
    query = PackageQuery(
        origin=name, distinct=True, name_substring=context.request.query.get("q", "").strip()
    )
    packages, total = await context.read(
        lambda reader: catalog_pages.list_names(reader, query, start)
    )
    keys = await context.read(
        lambda reader: catalog_pages.list_key_fingerprints(reader, name, KEYS_SHOWN)
    )
    return render_page(
        context,
        "origin.html",
        origin=origin,
        found=packages,
        start=start,
        total=total,
        count=catalog_pages.PAGE_SIZE,
        keys=keys,
        part=query.name_substring,
        is_member=await get_user_role(context, name) is not None,
    )


async def show_package(context: RequestContext) -> web.Response:
    ident = context.ident()
    start = get_offset(context)
    newest_or_none, (rows, total) = await context.read(
        lambda reader: (
            catalog_pages.find_newest(reader, ident),
            catalog_pages.list_releases(reader, ident, start),
        )
    )
    newest = context.require_published(newest_or_none)
    all_channels = catalog_pages.sort_channels(
        await context.read(lambda reader: reader.list_channel_names(ident.origin))
    )
    current, notices, keys = await context.read(
        lambda reader: (
            release_status.get_current_releases(
                reader, ident, newest.artifact.target, all_channels
            ),
            serialize_notices(newest),
            catalog_pages.list_key_fingerprints(reader, ident.origin, count=1),
        )
    )
    return render_page(
        context,
        "package.html",
        package=newest,
        about=catalog_pages.parse_manifest(newest.artifact.manifest),
        releases=rows,
        start=start,
        total=total,
        count=catalog_pages.PAGE_SIZE,
        current=current,
        notices=notices,
        keys=keys,
    )


async def show_version(context: RequestContext) -> web.Response:
    """Redirect to the release that represents a version."""
    ident = context.ident()
    package = context.require_published(
        await context.read(lambda reader: catalog_pages.find_newest(reader, ident))
    )
    location = f"{get_page_prefix(context.depot.prefix)}/pkgs/{quote(str(package.ident))}"
    return web.Response(status=303, headers={"Location": location, "Cache-Control": "no-store"})


async def show_release(context: RequestContext) -> web.Response:
    package, targets = await _get_release(context)
    role = await get_user_role(context, package.ident.origin)
    all_channels = catalog_pages.sort_channels(
        await context.read(lambda reader: reader.list_channel_names(package.ident.origin))
    )
    publisher = await context.read(lambda reader: reader.get_account(package.owner_id))
    needed_by = await context.read(
        lambda reader: find_dependents(reader, package.ident, package.artifact.target)
    )
    channel_statuses = await context.read(
        lambda reader: release_status.list_statuses(
            reader, package, all_channels, yanked=package.yank_reason is not None
        )
    )
    (urls,) = await read_components(context, [package])
    return render_page(
        context,
        "release.html",
        components=sorted(map(Purl.parse, set(urls)), key=str),
        package=package,
        about=catalog_pages.parse_manifest(package.artifact.manifest),
        targets=targets,
        notices=serialize_notices(package),
        needed_by=needed_by,
        publisher=publisher.name if publisher else "",
        places=channel_statuses,
        is_member=role is not None,
        may_promote=has_role(role, Role.MAINTAINER),
    )


async def show_files(context: RequestContext) -> web.Response:
    """Show the files in a release, with their checksums."""
    package, targets = await _get_release(context)
    start = get_offset(context)
    all_files = await asyncio.to_thread(
        lambda: [entry for entry in _list_files(context, package) if entry.kind != "directory"]
    )
    page_files = all_files[start : start + FILES_PER_PAGE]
    has_checksums = any(entry.checksum for entry in all_files[:FILES_PER_PAGE])
    return render_page(
        context,
        "files.html",
        package=package,
        targets=targets,
        files=page_files,
        summed=has_checksums,
        start=start,
        total=len(all_files),
        count=FILES_PER_PAGE,
    )


async def _get_release(context: RequestContext) -> tuple[Package, list[str]]:
    """Return the release that the request names, and all targets for which it is published."""
    ident, requested_target = context.ident(), context.explicit_target()
    targets = await context.read(lambda reader: catalog_pages.list_targets(reader, ident))
    if requested_target:
        target = str(requested_target)
    elif targets:
        target = targets[0]
    else:
        target = routes.DEFAULT_TARGET
    package = await context.read(lambda reader: reader.get_package(ident, target))
    return context.require_published(package), targets


def _list_files(context: RequestContext, package: Package) -> list[PackagedFile]:
    # Prefer Stead's format, in which only the start of the archive has to be read. Otherwise, use
    # the file that was recorded at upload.
    stead_format_file = package.stead_file
    file = stead_format_file or package.artifact
    # The blob is a raw file, which BufferedReader accepts despite its declared type.
    with context.depot.store.blobs.open(file.checksum) as raw, BufferedReader(raw) as blob:  # type: ignore[type-var]
        blob.seek(read_header(blob, thing=str(package.ident)).payload_offset)
        return contents(blob, thing=str(package.ident))


async def serve_static(context: RequestContext) -> web.Response:
    from steadlib.web.pages import static_file

    try:
        file = static_file(context.path_parameter("name"))
    except KeyError:
        raise NotFoundError(context.request.path, "does not exist") from None
    headers = {"Cache-Control": routes.CACHE_YEAR, "X-Content-Type-Options": "nosniff"}
    return web.Response(body=file.body, content_type=file.content_type, headers=headers)


PAGES: Final[dict[str, PageHandler]] = {
    "/": show_home,
    "/search": search,
    "/static/{name}": serve_static,
    "/origins/{origin}": show_origin,
    "/pkgs/{origin}/{name}": show_package,
    "/pkgs/{origin}/{name}/{version}": show_version,
    "/pkgs/{origin}/{name}/{version}/{release}": show_release,
    "/pkgs/{origin}/{name}/{version}/{release}/files": show_files,
}
