"""The help of groups of commands, compared with click's."""

import click
import pytest

import stead


@pytest.mark.parametrize("columns", [30, 61, 80, 200])
def test_the_help_of_a_group_has_the_layout_of_click(columns: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The help of a command comes from click, and both should look alike."""
    monkeypatch.setenv("COLUMNS", str(columns))
    for path, about in stead.GROUPS.items():
        group = click.Command(path, help=about, params=[] if path else stead.command_tree().params)
        context = click.Context(group, info_name=f"stead {path}".strip(), help_option_names=stead.HELP_OPTIONS)
        formatter = context.make_formatter()
        formatter.write_usage(context.command_path, "[OPTIONS] COMMAND [ARGS]...")
        group.format_help_text(context, formatter)
        group.format_options(context, formatter)
        with formatter.section("Commands"):
            formatter.write_dl(list(stead.listed(path).items()))
        assert stead.help_of(path) + "\n" == formatter.getvalue()
