"""Route browser requests and build the main pages of the web interface.

    /                                     Incidents, rollouts, recent changes and all hosts
    /projects/SERVICE                     An application deployed with `stead up`
    /groups                               The services of all hosts
    /groups/GROUP                         State, rollout and configuration (group.py)
    /groups/GROUP/configuration           The configuration form (configuration.py)
    /pipelines/ORIGIN/NAME                A package's releases, from build to hosts
    /restore                              Restore preview and the last restore
    /hosts/MEMBER                         A host's services, fetched from its supervisor
    /hosts/MEMBER/services/NAME           A service's decisions, log, runs and checks
    /hosts/MEMBER/services/NAME/lines     Log search; append /download for a file (logs.py)
    /hosts/MEMBER/services/NAME/log       New log lines, as JSON (live.py)
    /incidents                            Current incidents and silences
    /events                               Past events
    /sign-in, /sign-out, /actions         Form submissions

Every page requires an operator session. If a host does not respond, its page says so and shows what
the ring knows about that host. MEMBER is a host's ID in the ring.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Final
from urllib.parse import parse_qsl, quote, urlencode

from aiohttp import web
from msgspec import Struct

from steadlib.errors import (
    DeniedError,
    LimitError,
    NotFoundError,
    SteadError,
    UnavailableError,
)
from steadlib.http.loopback import is_loopback
from steadlib.web.same_site import check_same_site
from supervisor.base import clock
from supervisor.base.journal import history
from supervisor.features.drift.messages import RunChecks
from supervisor.features.events import events_page
from supervisor.features.gateway.control import require_private_connection
from supervisor.features.gateway.paths import describe_paths
from supervisor.features.gateway.request_body import read_body
from supervisor.features.gateway.responses import build_problem_response
from supervisor.features.incidents import incidents_page
from supervisor.features.incidents.incident_lines import IncidentLine, build_incident_lines
from supervisor.features.metrics import graphs
from supervisor.features.pipeline import pipeline_page
from supervisor.features.projects import project_page
from supervisor.features.projects.project_checks import load_projects
from supervisor.features.restore import restore_page
from supervisor.features.web_base.context import (
    HOSTS_TRIED,
    PAGE_SIZE,
    PageContext,
    get_session,
    limit_wait,
    parse_number,
)
from supervisor.features.web_base.rendering import render_page, see_other, serve_static
from supervisor.features.web_ui import configuration, group, live, logs, project, session
from supervisor.features.web_ui.actions import parse_action_form
from supervisor.features.web_ui.fleet_status import read_fleet_status
from supervisor.features.web_ui.group_counts import GroupCount, count_instances
from supervisor.features.web_ui.hosts import (
    build_host_lines,
    get_host_line,
    list_idle_groups,
    list_idle_hosts,
    summarize_hosts,
)
from supervisor.features.web_ui.session import set_cookie
from supervisor.fleet.core.owner_lookup import choose_adviser
from supervisor.fleet.messages import FleetStatus
from supervisor.gossip.membership.members import RingMember
from supervisor.health.summaries import hosts_overview
from supervisor.health.summaries.groups_overview import (
    ChangeLine,
    GroupLine,
    build_change_lines,
    build_group_line,
)
from supervisor.health.summaries.hosts_overview import HostFilter, HostLine
from supervisor.health.symptoms.ring_symptoms import (
    describe_isolation,
    find_blocked_rollouts,
    iter_host_symptoms,
)
from supervisor.model.groups.jobs import JobReport, all_jobs, read_host_jobs
from supervisor.model.lifecycle.events import BACKOFF_STATES
from supervisor.model.messages.deploy import ListRollouts, RolloutSummary
from supervisor.model.messages.logs import GetJournal
from supervisor.model.messages.remote import GetCallOutcome
from supervisor.model.messages.service_status import GetStatus, ServiceRow
from supervisor.model.service_level import StatusLevel
from supervisor.model.settings import format_listen_address
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.lookup import find_member

if TYPE_CHECKING:
    from supervisor.api.host import Host

DECISIONS_SHOWN: Final = 30
# The time after which the next page is shown even if the command, such as a job, is still running.
ACTION_TIMEOUT_S: Final = 5.0
RECENT_S: Final = 6 * 3600.0  # How long a rollout or configuration change stays on the home page.
HOME_ROWS: Final = 10  # The number of incidents, and of changes, shown on the home page.
# The query parameters that identify an action on the page shown after it: its call ID, the member
# that ran it, and its success message.
OUTCOME_PARAMS: Final = ("did", "on", "what")
ID_PATTERN: Final = re.compile(r"[0-9a-f]{32}")  # A member ID or a call ID.
Page = tuple[str, Mapping[str, object]]  # A template name and its context.


async def handle_request(host: Host, request: web.BaseRequest) -> web.StreamResponse:
    """Return the requested page, or an error page if the request fails."""
    path = request.path
    credentials = None
    try:
        if path.startswith("/static/"):
            return serve_static(path.removeprefix("/static/"))
        check_same_site(request.method, request.headers, request.host)
        form = await _read_form(request) if request.method == "POST" else {}
        if path == "/sign-in":
            return await _sign_in(host, request, form)
        credentials = get_session(host, request)
        if credentials is None:
            response = _render_sign_in_page(
                target=request.path_qs if request.method == "GET" else "/"
            )
            # htmx expects a fragment of the open page and would replace that part with nothing.
            if "HX-Request" in request.headers:
                response.headers["HX-Refresh"] = "true"
            return response
        token, operator = credentials
        context = PageContext(host=host, request=request, token=token, operator=operator, form=form)
        return await _route(context)
    except SteadError as error:
        values = {
            "heading": error.thing,
            "cause": error.cause,
            "next": error.next,
            "operator": credentials[1] if credentials is not None else "",
        }
        return render_page("error.html", values, build_problem_response(error).status)


async def _route(context: PageContext) -> web.StreamResponse:
    match context.request.method, context.request.path.rstrip("/").split("/")[1:]:
        case "POST", ["actions"]:
            return await _run_action(context)
        case "GET", ["actions"]:
            # The browser loads a form's URL with GET if the host that handled the action was lost
            # before it could respond. Return to the original page, which looks up the outcome.
            return see_other(
                _build_return_url(
                    context.query("next", "/"),
                    {name: context.query(name) for name in OUTCOME_PARAMS},
                )
            )
        case "POST", ["sign-out"]:
            await session.end(context.host, context.token)
            response = see_other("/")
            session.clear_cookie(context.request, response)
            return response
        case "GET", ["hosts", member, *_] if not ID_PATTERN.fullmatch(member):
            # Notifications and events link to hosts by name rather than ID.
            _, slash, rest = context.request.raw_path.removeprefix("/hosts/").partition("/")
            return see_other(f"/hosts/{resolve_member_id(context.host, member)}{slash}{rest}")
        case "GET", ["hosts", member, "services", name, "log"]:
            return await live.send_new_lines(context, member, name)
        case "GET", ["hosts", member, "services", name, "lines", "download"]:
            return await logs.download(context, member, name)
        case "GET" | "POST", ["groups", name, "configuration"]:
            return await configuration.handle_request(context, name)
        case "GET", path if (page := _find_page(path)) is not None:
            template, values = await page(context)
            group = path[1] if len(path) > 1 and path[0] in ("groups", "projects") else ""
            common = {
                "operator": context.operator,
                "here": context.request.path_qs,  # The URL to return to after an action.
                "may": context.may_run,
                "advise": choose_adviser(context.host.records, group),
                "this_host": context.host.sys.member_id,
                "elsewhere": _list_fallback_urls(context),
                "done": await _fetch_outcome(context),
                "outcome_params": OUTCOME_PARAMS,
            }
            return render_page(template, {**common, **values})
        case _:
            raise NotFoundError("this page", "does not exist", next="see / for all hosts")


def _find_page(path: list[str]) -> Callable[[PageContext], Awaitable[Page]] | None:
    match path:
        case []:
            return show_home
        case ["groups"]:
            return show_groups
        case ["events"]:
            return events_page.show
        case ["incidents"]:
            return incidents_page.show_incidents
        case ["groups", name]:
            return lambda context: group.show(context, name)
        case ["projects", service]:
            return lambda context: show_project(context, service)
        case ["pipelines", origin, name]:
            return lambda context: pipeline_page.show(context, origin, name)
        case ["restore"]:
            return restore_page.show
        case ["hosts", member]:
            return lambda context: show_host(context, member)
        case ["hosts", member, "services", name]:
            return lambda context: show_service(context, member, name)
        case ["hosts", member, "services", name, "lines"]:
            return lambda context: logs.show(context, member, name)
        case _:
            return None


# Ring pages


async def show_home(context: PageContext) -> Page:
    host = context.host
    summaries = summarize_hosts(host)
    host_filter = HostFilter(
        text=context.query("q"),
        zone=context.query("zone"),
        needs_attention=bool(context.query("attention")),
    )
    fleet = await read_fleet_status(context)
    # The first problem that names a host is its most severe one.
    problem_levels = {
        name: problem.level for problem in reversed(fleet.problems) for name in problem.hosts
    }
    idle_groups = list_idle_groups(host)
    flagged = {
        line.member.id
        for line in summaries
        if line.name in problem_levels or idle_groups.get(line.member.id.hex())
    }
    matches = [line for line in summaries if host_filter.matches(line, flagged)]
    matches.sort(key=lambda line: (line.level > StatusLevel.FAILED, line.member.id not in flagged))
    start = parse_number(context.query("from"))
    group_list = await _list_groups(context, fleet)
    rollout_groups = [
        line
        for line in group_list.groups
        if line.is_rolling_out or line.pending_release is not None
    ]
    group_names = {line.name for line in group_list.groups}
    # A fleet's problems include its incidents.
    incidents = [] if fleet.history else _list_incidents(host, group_list)
    recent_changes = [line for line in list_recent_changes(host) if line.group in group_names]
    next_page_params = {
        "q": host_filter.text,
        "zone": host_filter.zone,
        "attention": "1" if host_filter.needs_attention else "",
        "from": "",  # The template appends the offset.
    }
    return "home.html", {
        "incidents": incidents[:HOME_ROWS],
        "more_incidents": len(incidents[HOME_ROWS:]),
        "lately": recent_changes[:HOME_ROWS],
        "ring": host.ring.name,
        "problems": fleet.problems[:PAGE_SIZE] if fleet.history else [],
        "problem_levels": problem_levels if fleet.history else {},
        "idle_groups": idle_groups,
        "declared": fleet.groups,
        "counts": group_list.counts,
        "other_drift": fleet.drift,
        "projects": sorted(
            {*project.list_projects(host), *(name for name, _, _ in await load_projects(host))}
        ),
        "totals": hosts_overview.compute_totals(summaries, host.census),
        "zones": sorted({line.zone for line in summaries if line.zone}),
        "rollouts": rollout_groups[:PAGE_SIZE],
        "frozen": group_list.frozen,
        "hosts": build_host_lines(host, matches[start : start + PAGE_SIZE]),
        "figures": await graphs.build_ring_graphs(context),
        # The pagination and the filter of the host list.
        "total": len(matches),
        "start": start,
        "count": PAGE_SIZE,
        "chosen": host_filter,
        "more": "/?" + urlencode(next_page_params),
    }


async def show_project(context: PageContext, service: str) -> Page:
    if (declaration := project.list_projects(context.host).get(service)) is not None:
        return await project.show(context, declaration)
    return await project_page.show(context, service)


def list_recent_changes(host: Host) -> list[ChangeLine]:
    """Return each group's last rollout and configuration change, if they are recent."""
    names = dict.fromkeys([*host.rollouts.list_groups(), *host.group_configs.list_group_names()])
    groups = [ServiceGroup.parse(name) for name in names]
    changes = [
        line
        for service_group in groups
        for line in build_change_lines(
            str(service_group),
            host.rollouts.get_rollout(service_group),
            host.group_configs.current(service_group),
        )
    ]
    return sorted(
        (
            line
            for line in changes
            if clock.wall() - RECENT_S < line.at <= clock.latest_plausible_time()
        ),
        key=lambda line: -line.at,
    )


class GroupList(Struct, frozen=True):
    """The rows for all groups, with the groups that have problems first."""

    groups: Sequence[GroupLine]
    counts: Mapping[str, GroupCount]
    frozen: str  # A description of the ring-wide rollout freeze, or "" if there is none.


async def _list_groups(context: PageContext, fleet: FleetStatus) -> GroupList:
    rollouts = await context.send(ListRollouts())
    host = context.host
    census = host.census
    idle_hosts = list_idle_hosts(host)
    summaries = {row.group: row for row in rollouts.groups}
    # A group that runs nowhere and has had no rollout is unknown to the rollout commands.
    for name in {*idle_hosts, *(row.group for row in fleet.groups)} - summaries.keys():
        summaries[name] = RolloutSummary(
            group=name, members=0, serving=0, result="", to="", blocked_by=None, reason=""
        )
    lines = [
        build_group_line(
            row, census.members(name), host.rollouts.get_rollout(ServiceGroup.parse(name))
        )
        for name, row in summaries.items()
    ]
    counts = {
        name: count_instances(name, census.members(name), idle_hosts.get(name, ()), fleet)
        for name in summaries
    }
    lines.sort(key=lambda line: (counts[line.name].is_complete, line.level, line.name))
    return GroupList(lines, counts, rollouts.frozen)


def _list_incidents(host: Host, group_list: GroupList) -> list[IncidentLine]:
    jobs = all_jobs(host.records, host.ring.members)
    rollouts = {line.name: line.status.result for line in group_list.groups}
    return build_incident_lines(
        hosts_overview.collapse_healthy_members(host.census),
        jobs,
        rollouts,
        clock.wall(),
        iter_host_symptoms(host),
    )


async def show_groups(context: PageContext) -> Page:
    fleet = await read_fleet_status(context)
    group_list = await _list_groups(context, fleet)
    start = parse_number(context.query("from"))
    text = context.query("q")

    def matches_search(group_name: str) -> bool:
        return all(word in group_name for word in text.lower().split())

    def sort_failed_first(row: tuple[RingMember, JobReport]) -> tuple[bool, str]:
        _member, job = row
        return job.failure is None, str(job.group)

    jobs = sorted(all_jobs(context.host.records, context.host.ring.members), key=sort_failed_first)
    # A running job is also a member of its group, so it would be listed twice.
    job_groups = {str(job.group) for _, job in jobs if not job.process}
    matches = [
        line
        for line in group_list.groups
        if line.name not in job_groups and matches_search(line.name)
    ]
    matching_jobs = [(member, job) for member, job in jobs if matches_search(str(job.group))]
    problems = fleet.problems if fleet.history else []
    incidents = [] if fleet.history else _list_incidents(context.host, group_list)
    return "groups.html", {
        "jobs": matching_jobs[:PAGE_SIZE],
        "groups": matches[start : start + PAGE_SIZE],
        "counts": group_list.counts,
        "problems": {problem.group: problem for problem in reversed(problems)},
        "incidents": {line.group: line for line in incidents},
        "total": len(matches),
        "start": start,
        "count": PAGE_SIZE,
        "text": text,
        "more": "/groups?" + urlencode({"q": text, "from": ""}),
        "frozen": group_list.frozen,
    }


# Host pages


def resolve_member_id(host: Host, name: str) -> str:
    """Return the member ID for a hostname.

    A live member is preferred, because a replaced host has the same name as its successor.
    """
    live_matches = [
        member
        for member in host.ring.members.list_live_members()
        if member.announcement.name == name
    ]
    if len(live_matches) == 1:
        return live_matches[0].id.hex()
    return find_member(host.ring, name).id.hex()


async def show_host(context: PageContext, member: str) -> Page:
    host_line = get_host_line(context.host, member)
    rows: list[ServiceRow] = []
    error_text = ""
    try:
        async with limit_wait(host_line.name):
            rows = await context.send(GetStatus(), on=member)
    except SteadError as error:
        error_text = error.describe()
    details: dict[str, object] = {
        "events": await events_page.fetch_recent_events(context, hosts=[host_line.name]),
        "troubles": [
            symptom
            for symptom in iter_host_symptoms(context.host)
            if symptom.host == host_line.name
        ],
        "cut_off": "",  # A warning that the responding host may be the isolated one.
        "waiting": {},  # The IDs of the rollouts that wait for the unreachable host, by group.
        "figures": None,  # The metrics graphs.
    }
    if not host_line.reachable:
        details["cut_off"] = describe_isolation(context.host)
        details["waiting"] = {
            name: _get_rollout_id(context.host, name)
            for name in find_blocked_rollouts(context.host, context.host.rollouts, member)
        }
    if not error_text:
        details["figures"] = await graphs.build_host_graphs(context, member, host_line.name)
    # `silent` is the reason why the host did not respond.
    return "host.html", {"host": host_line, "rows": rows, "silent": error_text, **details}


def _get_rollout_id(host: Host, group_name: str) -> str:
    rollout = host.rollouts.get_rollout(ServiceGroup.parse(group_name))
    return rollout.id if rollout is not None else ""


async def show_service(context: PageContext, member: str, name: str) -> Page:
    host_line = get_host_line(context.host, member)
    log = live.LogUpdate()
    try:
        async with limit_wait(host_line.name):
            (row,) = await context.send(GetStatus(name), on=member)
            decisions = await _fetch_decisions(context, member, name)
            if not context.is_refresh:
                log = await live.read_update(context, member, name, position=None)
    except UnavailableError as error:
        reason = f"{error.describe()}. The state of this service is unknown"
        return _show_unknown_service(host_line, name, "unreachable", reason)
    if row.group is None:  # Nothing is known about the service except the error in its spec file.
        reason = f"{row.because}. Next: correct the spec file"
        return _show_unknown_service(host_line, name, "invalid spec", reason)
    checks = None
    if context.query("checks") and not context.is_refresh:
        report = await context.send(RunChecks(name), on=member)
        checks = report.checks
    failure = None  # The journal entry of the latest failure.
    if row.failures:
        for decision in reversed(decisions):
            if decision.entry.state in BACKOFF_STATES:
                failure = decision.entry
                break
    service_failure = next(
        (entry.member.failure for entry in host_line.services if entry.name == name), None
    )
    jobs = (
        job
        for job in read_host_jobs(context.host.records, bytes.fromhex(member))
        if job.group.service == name and not job.process
    )
    return "service.html", {
        # The current failure, as the host has published it to the ring.
        "trouble": service_failure,
        "failed_run": next((job.failure for job in jobs), None),
        "failure": failure,
        "host": host_line,
        "row": row,
        "decisions": decisions[::-1],
        "log": log.text + log.unfinished,
        "checks": checks,
        "figures": await graphs.build_host_graphs(context, member, host_line.name, row.group),
    }


def _show_unknown_service(host_line: HostLine, name: str, label: str, reason: str) -> Page:
    values = {"host": host_line, "service": name, "label": label, "reason": reason}
    return "unknown_service.html", values


async def _fetch_decisions(
    context: PageContext, member: str, name: str
) -> list[history.JournalLine]:
    """Return the supervisor's latest journal entries about a service, oldest first."""
    journal_lines = [
        raw
        async for part in context.stream_reply(GetJournal(name), on=member)
        for raw in GetJournal.read_part(part)
    ]
    entries, _ = history.parse(journal_lines)
    return history.collapse_cycles(history.filter_entries(entries, name))[-DECISIONS_SHOWN:]


def _list_fallback_urls(context: PageContext) -> list[tuple[str, str]]:
    """Return (hostname, URL) pairs for this page on other externally reachable gateways.

    They serve as fallbacks if this host becomes unreachable.
    """
    urls = dict[str, str]()
    for members in context.host.census.groups.values():
        for member in members[:HOSTS_TRIED]:
            sys = member.sys
            if (
                member.is_reachable
                and sys.http_gateway_port
                and sys.member_id != context.host.sys.member_id
                and sys.http_gateway_ip
                and not is_loopback(sys.http_gateway_ip)
            ):
                scheme = "https" if context.request.secure else "http"
                address = format_listen_address((sys.http_gateway_ip, sys.http_gateway_port))
                urls[sys.hostname] = f"{scheme}://{address}{context.request.path_qs}"
        if len(urls) >= HOSTS_TRIED:
            break
    return list(urls.items())[:HOSTS_TRIED]


# Forms


async def _run_action(context: PageContext) -> web.Response:
    """Run a form's action and redirect to the original page, which shows the outcome."""
    form = context.form
    request, description = parse_action_form(form)
    member_id = form.get("on", "") or context.choose_host(request)
    call_id = form.get("id", "")
    if not ID_PATTERN.fullmatch(call_id):
        raise LimitError("form", "is missing the field id", next="reload the page")
    outcome = {"did": call_id, "on": member_id, "what": description}
    try:
        with suppress(TimeoutError):  # The command keeps running after the timeout.
            async with asyncio.timeout(ACTION_TIMEOUT_S):
                await context.send(request, on=member_id, call_id=call_id)
    except SteadError as error:
        if not error.data.get("lost"):  # If only the response was lost, the command may have run.
            raise
    return see_other(_build_return_url(form.get("next", "/"), outcome))


def _build_return_url(target: str, outcome: Mapping[str, str]) -> str:
    """Return the URL of the original page with the action's outcome parameters added."""
    path, _, query = _sanitize_redirect(target).partition("?")
    other_params = [(name, value) for name, value in parse_qsl(query) if name not in outcome]
    return f"{path}?{urlencode([*other_params, *outcome.items()], quote_via=quote)}"


def _sanitize_redirect(target: str) -> str:
    """Return the target if it is a path on this site, or "/" otherwise."""
    # Accept `/groups?q=web`, but not `//example.com`, backslashes, spaces or control characters.
    return target if re.fullmatch(r"/(?!/)[^\\\x00-\x20]*", target) else "/"


async def _fetch_outcome(context: PageContext) -> dict[str, str] | None:
    """Fetch the outcome of the preceding action from the host that was asked to run it.

    The result has the action's `state`, its success message (`what`) and the reason for a failure
    (`because`). Return None if the page does not follow an action.
    """
    call_id = context.query("did")
    if not call_id:
        return None
    try:
        async with limit_wait(context.query("on")[:8]):
            outcome = await context.send(GetCallOutcome(call_id), on=context.query("on"))
    except SteadError as error:
        return {"state": "unknown", "what": "", "because": f"{error.thing} {error.cause}"}
    return {
        "state": outcome.state or "never arrived",
        "what": context.query("what")[:300],
        "because": outcome.because,
    }


async def _read_form(request: web.BaseRequest) -> dict[str, str]:
    data = await read_body(request, "form")
    return dict(parse_qsl(data.decode(errors="replace"), keep_blank_values=True))


async def _sign_in(host: Host, request: web.BaseRequest, form: Mapping[str, str]) -> web.Response:
    target = form.get("next", "/")
    if request.method != "POST":
        return _render_sign_in_page(target="/")
    require_private_connection(request)
    try:
        secret = await session.begin(host, form.get("token", "").strip())
    except DeniedError as error:
        return _render_sign_in_page(target=target, error=session.describe_denial(error), status=401)
    response = see_other(_sanitize_redirect(target))
    set_cookie(request, response, secret)
    return response


def _render_sign_in_page(*, target: str, error: str = "", status: int = 200) -> web.Response:
    return render_page(
        "sign_in.html",
        {"next": target, "error": error, "operator": "", "paths": describe_paths()},
        status,
    )
