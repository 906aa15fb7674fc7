"""A plan learns what to set when conda-forge's server replaces Habitat's."""

from pathlib import Path

from builder.conda.core.habitat_names import READY_MADE_PLANS
from builder.conda.core.server_defaults import iter_server_warnings, list_missing_nginx_directives

PLANS = Path(__file__).parents[4] / "plans"


def test_adding_the_advised_directives_ends_the_warning():
    main, http = list_missing_nginx_directives(["events {} http {}"], "root")
    assert "user hab hab;" in main
    complete = f"{' '.join(main)} events {{}} http {{ {' '.join(http)} }}"
    assert list(iter_server_warnings(["core/nginx"], "nginx", [complete], "root")) == []


def test_comments_and_nested_directives_do_not_replace_the_defaults():
    text = "# user a;\nhttp { error_log stderr; server { access_log off; } }"
    assert list_missing_nginx_directives([text], "root") == list_missing_nginx_directives(
        [], "root"
    )


def test_unprivileged_tcp_proxy_needs_no_user_and_no_http_directives():
    text = "error_log stderr; pid {{pkg.svc_var_path}}/pid; events {} stream {}"
    assert list_missing_nginx_directives([text], "hab") == ([], [])


def test_other_servers_are_reported_only_if_the_service_runs_them():
    assert len(list(iter_server_warnings(["core/php"], "exec php-fpm -F", [], "hab"))) == 1
    assert list(iter_server_warnings(["core/php"], "exec php worker.php", [], "hab")) == []


def test_ready_made_plans_exist_and_configure_nginx_completely():
    assert all((PLANS / name / "plan.toml").is_file() for name in READY_MADE_PLANS)
    template = (PLANS / "nginx/config/nginx.conf").read_text()
    assert list_missing_nginx_directives([template], "root") == ([], [])
