"""Functions and classes of this component that earlier releases had under another name: programs that import one find the present one."""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Final


RENAMED: Final[dict[str, dict[str, str]]] = {
    "supervisor.cli.host_file": {"carry_out": "apply_plan"},
    "supervisor.commands.config": {
        "kit_of": "prepared_release_of",
        "foretell": "report_dry_run_limits",
        "carry_out": "apply_change",
        "put_for": "store_for_release",
        "refuse_to_lose": "refuse_to_evict_active_version",
        "undone": "rollback_of",
    },
    "supervisor.commands.file": {"tell": "report_local_effect"},
    "supervisor.commands.ring": {"told": "notified_members"},
    "supervisor.fleet.groups": {"line": "group_line", "offer": "release_offer"},
    "supervisor.gateway.pages.session": {"keep": "set_cookie"},
    "supervisor.gossip.records.records": {"keep": "merged_entries"},
    "supervisor.groups.at_risk": {"why": "risk_reason", "among": "hosts_at_risk", "body": "risk_fact"},
    "supervisor.groups.census": {"take": "build_census"},
    "supervisor.groups.facts": {"tell": "publishable_facts"},
    "supervisor.groups.first_sync": {"heard": "has_all_facts"},
    "supervisor.holder.readiness": {"open_ear": "open_channel", "Said": "ReadinessReport"},
    "supervisor.holder.upgrade": {"take": "read_handover"},
    "supervisor.lease.documents": {"mark_of": "revision_number"},
    "supervisor.lifecycle.order": {"told": "describe_circle"},
    "supervisor.logs.compress": {"look": "log_files", "keep": "compress_periodically"},
    "supervisor.maintenance.drift": {"told": "describe_problems"},
    "supervisor.render.binds": {"feed": "members_of_binds"},
    "supervisor.render.config_fallback": {"told": "fallback_message"},
    "supervisor.render.inputs": {"basis_of": "render_inputs_of"},
    "supervisor.render.release": {"open_kit": "prepare_release", "render_kit": "render_release", "mark_of": "cache_key_of"},
    "supervisor.render.templates": {"load": "load_templates", "digests": "rendered_digests"},
    "supervisor.ring.explain": {"look": "explain_sources"},
    "supervisor.ring.keyfiles": {"keep": "update_key_cache"},
    "supervisor.ring.netlink": {"look": "read_network"},
    "supervisor.ring.status": {"status": "ring_status", "members": "member_rows", "records": "record_rows", "refused": "refused_counts"},
    "supervisor.run": {"tell": "print_reason"},
    "supervisor.service.channel_updates": {"carry_out": "poll_channel", "note": "report_poll"},
    "supervisor.service.run.hook_runner": {"note": "append_note"},
    "supervisor.service.last_failure": {"keep": "save_failed_log"},
    "supervisor.service.manager": {"carry_out": "apply_step"},
    "supervisor.service.status": {"row": "service_row", "why": "status_reason"},
    "supervisor.spec.format": {
        "read": "read_spec",
        "readable": "effective_table",
        "counting": "effective_value",
        "alone": "is_valid_alone",
        "unknown": "unknown_values",
        "refusal": "unreadable_reason",
        "told": "unknown_values_warning",
    },
    "supervisor.storage.record": {
        "read": "read_record",
        "recovered": "recover_record",
        "write": "write_record",
        "mend": "repair_record",
        "forget": "forget_record",
        "names": "recorded_services",
    },
}
