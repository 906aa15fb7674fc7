"""Generate the command index and the references of commands, settings and IAM permissions.

Commands are discovered in every directory or module named `cli`. Run this module with `make fix`.
"""

import inspect
import json
import re
import textwrap
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from importlib import import_module
from pathlib import Path
from typing import Any, Final, NamedTuple

import click

from stead.cli import index
from stead.cli.groups import GROUPS
from stead.targets.aws.core.caller_policies import Names, build_caller_policy, build_stack_policy
from steadlib.about import PACKAGE_DIRS
from steadlib.cli.declare import Command, IndexEntry, Section
from supervisor.features.clouds.aws.permissions import load_permissions
from supervisor.model.spec import setting
from supervisor.model.spec.spec import SCHEDULE_SETTINGS, SETTINGS
from supervisor.model.spec.update_policy import POLICY_SETTINGS

CHECKOUT: Final = Path(__file__).parents[2]
INTRODUCTION: Final = """# Commands

<!-- `make fix` generates this page from the declarations of the commands. -->

`stead help COMMAND` prints the same information, and `stead help --all` lists the commands.
Defaults are in square brackets.

## Shared options

Many commands have the following options. Each command lists those that it accepts under "Shared".
"""
# An option is described only once if this many commands have it with the same help text.
SHARED_OPTION_USES_MIN: Final = 5
# The spec file reference describes the options with which these commands change service settings.
SETTING_COMMANDS: Final = ("svc load", "rollout start", "simulate")
SPEC_INTRODUCTION: Final = """# Spec file

<!-- `make fix` generates this page from the declarations in supervisor/model/spec/. -->

A spec file stores the settings of one [service](services.md) as TOML. `stead svc load` writes it.
The `[service.NAME]` tables of a [fleet file](fleet-file.md#services) or a host file, and the
`[bundle.NAME]` tables of a plan, have the same keys, and take `name` from their heading. Only
`ident` is required, which names the package:

```toml
ident = "acme/web"
update_strategy = "rolling"
update.max_unavailable = "25%"
limits.memory = "512MiB"
```

Seconds are a number, and a duration is a string such as `"1h30m"`. "Restart" says whether
a change restarts a running service. A change to a job applies to its next run. The `update` table
holds the [rollout options](rollouts.md#options). Stead stores `traffic_check` and `error_counter`
outside that table, and accepts them in both places.

A `health_check_interval` or `run_timeout` of 0 has the effect of the default. Their options require
at least 0.1 seconds.

On the command line, repeat the option of a list or a table. `''` clears a list or `--aws-role`,
`NAME=` resets an entry of `--limit`, `--instances` or `--run-on`, and `--no-OPTION` turns a boolean
off. `-s`, `-t` and `-u` are short for `--strategy`, `--topology` and `--url`.
"""
PERMISSIONS_INTRODUCTION: Final = """# AWS IAM permissions

<!-- `make fix` generates this page from supervisor/features/clouds/aws/permissions.toml. -->

## Policies for `stead apply`

In these policies, replace `FLEET` with the [ring's name](fleet-file.md#environments), and `ACCOUNT`
and `REGION` with yours. Write the name in lowercase in the ARNs of S3.

- [plan.json](aws-policies/plan.json) allows `stead apply --dry-run` in a stack that Stead has
  created. The caller can change neither a stack nor the ring. It sees the whole configuration, but
  not the values of `[secret]` tables or of references.
- [apply.json](aws-policies/apply.json) allows all commands for the fleet. The caller is root on its
  instances.
- [stack.json](aws-policies/stack.json) allows what CloudFormation does for a caller who creates,
  changes or deletes the stacks. Add it to `apply.json`, along with any `iam_role` of your own.

**A caller with `stack.json` can give the instances any permission**, so treat that caller as an
administrator of the account. A CI job that only deploys releases and settings does not need it.

## Permissions by feature

`stead aws template` [grants hosts the permissions](aws-integration.md#permissions) for your
options. For your own role, allow the actions of each feature that you use, and check them with
`stead aws doctor --feature NAME`.

| Feature | Permission | Purpose |
|---|---|---|
"""
PROJECT_REFERENCE: Final = CHECKOUT / "docs/reference/projects.md"
PROJECT_TABLE_MARKER: Final = (
    "<!-- `make fix` generates this table from supervisor/model/spec/spec.py. -->"
)


class OptionHelp(NamedTuple):
    """An option's long name, and its two columns in the output of `--help`."""

    name: str
    flags: str
    text: str

    def render(self) -> str:
        return f"- `{self.flags}`: {escape(self.text)}"


# This option belongs to `stead` itself, and applies to every command that has a scope.
ON_OPTION: Final = OptionHelp(
    "--on", "--on HOST", "Run the command [on another host](remote-control.md) of the ring."
)


def find_commands() -> dict[str, Command]:
    """Import all commands, and return them by `module:function`."""
    commands = {}
    files = [
        file
        for package in PACKAGE_DIRS
        for pattern in ("cli.py", "cli/**/[a-z]*.py")
        for file in CHECKOUT.glob(f"{package}/**/{pattern}")
    ]
    for file in sorted(files):
        module = ".".join(file.relative_to(CHECKOUT).with_suffix("").parts)
        for name, value in vars(import_module(module)).items():
            if isinstance(value, Command) and value.callback.__module__ == module:
                commands[f"{module}:{name}"] = value
    return commands


def render_index(commands: Mapping[str, Command]) -> str:
    """Return the JSON index, which maps every name of a command to its `module:function`.

    An entry also has the command's `traits`, the optional settings of its declaration.
    """
    entries: dict[str, IndexEntry] = {}
    for target, command in commands.items():
        for path in (command.path, *command.aliases):
            if path in entries:
                raise ValueError(
                    f"{target} and {entries[path]['target']} both declare `stead {path}`"
                )
            entries[path] = {
                "target": target,
                "summary": command.short_help or "",
                **command.traits,
            }
            if path != command.path:  # Suggestions should point only to the main name.
                entries[path].pop("synonyms", None)
                entries[path].pop("top_level_synonyms", None)
    lines = ",\n".join(f'  "{path}": {json.dumps(entries[path])}' for path in sorted(entries))
    return "{\n" + lines + "\n}\n"


def render_reference(commands: Mapping[str, Command]) -> str:
    visible = sorted(
        (command for command in commands.values() if not command.traits.get("hidden")),
        key=lambda command: command.path,
    )
    shared = find_shared_options(visible)
    settings = find_setting_options(visible)
    blocks = [INTRODUCTION.strip(), "\n".join(option.render() for option in shared)]
    for section in Section:
        blocks.append(f"## {section}")
        for command in visible:
            group_name = command.path.split()[0]
            command_section = command.traits.get("section") or GROUPS[group_name].section
            if command_section is section:
                blocks.extend(describe_command(command))
                blocks.extend(describe_options(command, shared, settings))
    return "\n\n".join(blocks) + "\n"


def list_options(command: Command) -> Iterator[OptionHelp]:
    """Yield the options that the command's `--help` shows, and `--on` if it applies."""
    context = click.Context(command)
    for option in command.params:
        if isinstance(option, click.Option) and (record := option.get_help_record(context)):
            yield OptionHelp(max(option.opts, key=len), *record)
    if command.traits.get("scope"):
        yield ON_OPTION


def find_shared_options(commands: Iterable[Command]) -> list[OptionHelp]:
    """Return the options that many commands have, with the most common help for their flags."""
    uses = Counter(option for command in commands for option in list_options(command))
    shared: dict[str, OptionHelp] = {}
    for option, count in uses.most_common():
        if count >= SHARED_OPTION_USES_MIN:
            shared.setdefault(option.flags, option)
    return sorted(shared.values())


def find_setting_options(commands: Iterable[Command]) -> list[OptionHelp]:
    """Return the options of `stead svc load` that the spec file reference describes."""
    settings = (*SCHEDULE_SETTINGS.values(), *SETTINGS.values(), *POLICY_SETTINGS.values())
    names = {item.option_names[-1] for item in settings if item.section}
    load = next(command for command in commands if command.path == "svc load")
    return [option for option in list_options(load) if option.name in names]


def describe_command(command: Command) -> Iterator[str]:
    """Yield the Markdown blocks of one command, up to its options."""
    yield f"### stead {command.path}"
    usage = " ".join(command.collect_usage_pieces(click.Context(command)))
    if usage != "[OPTIONS]":  # Without arguments, the usage would only repeat the heading.
        yield f"```text\nstead {command.path} {usage}\n```"
    for paragraph in inspect.cleandoc(command.help or "").split("\n\n"):
        is_preformatted = paragraph.startswith(("\b", "Example"))
        text = textwrap.dedent(paragraph.removeprefix("\b\n"))
        yield f"```text\n{text}\n```" if is_preformatted else escape(text)
    if command.traits.get("scope") == "ring":
        yield "Applies to the whole ring."
    if command.traits.get("needs_linux"):
        yield "Requires Linux."
    for alias in command.aliases:
        yield f"Alias: `stead {alias}`."


def describe_options(
    command: Command, shared: list[OptionHelp], settings: list[OptionHelp]
) -> Iterator[str]:
    """Yield the list of a command's options, which only names those described elsewhere."""
    options = list(list_options(command))
    linked = {"[Shared](#shared-options)": shared}
    if command.path in SETTING_COMMANDS:
        linked = {"[Service settings](spec-file.md)": settings, **linked}
    rows = [
        option.render()
        for option in options
        if not any(option in described for described in linked.values())
    ]
    for link, described in linked.items():
        names = [name_option(option, described) for option in options if option in described]
        if names:
            rows.append(f"- {link}: {', '.join(names)}")
    if rows:
        yield "\n".join(rows)


def name_option(option: OptionHelp, described: list[OptionHelp]) -> str:
    """Return the option's name, with its argument if another described option has that name."""
    is_ambiguous = sum(other.name == option.name for other in described) > 1
    name_and_argument = option.flags[option.flags.index(option.name) :]
    return f"`{name_and_argument if is_ambiguous else option.name}`"


def render_spec_reference() -> str:
    settings = {item.key: item for item in (*SCHEDULE_SETTINGS.values(), *SETTINGS.values())}
    settings |= {f"update.{item.key}": item for item in POLICY_SETTINGS.values()}
    page = SPEC_INTRODUCTION
    for section in (*setting.Section, None):
        page += f"\n## {section or 'Keys without an option'}\n\n"
        page += "| Key | Option | Type | Default | Restart | Description |\n" + "|---" * 6 + "|\n"
        for key, item in settings.items():
            if item.section is section:
                page += f"| `{key}` | {' | '.join(describe_setting(item))} |\n"
    return page


def describe_setting(item: setting.Setting[Any]) -> Iterator[str]:
    """Yield the table cells that follow a setting's key."""
    usage = f"{item.option_names[-1]} {item.type.metavar or ''}".strip()
    yield f"`{usage.replace('|', '` or `')}`" if item.section else "none"
    yield from describe_value(item)
    in_project = f" `stead.toml` accepts it as `{item.dashed_key}`." if item.in_project else ""
    yield f"{escape(item.help)}.{in_project}"


def describe_value(item: setting.Setting[Any]) -> Iterator[str]:
    """Yield the table cells for a setting's type, default and restart rule."""
    yield ", ".join(f'`"{choice}"`' for choice in item.type.choices) or item.type.description
    yield f"`{json.dumps(item.default)}`" if type(item.default) is bool else item.describe_default()
    yield "yes" if item.on_change is setting.RESTART else "no"


def render_project_reference(page: str) -> str:
    """Return the handwritten page with a current table of service settings after its marker."""
    rows = ["| Key | Type | Default | Restart | Description |", "|---" * 5 + "|"]
    for item in SETTINGS.values():
        if item.in_project:
            cells = " | ".join(describe_value(item))
            rows.append(f"| `{item.dashed_key}` | {cells} | {escape(item.help)}. |")
    blocks = page.split("\n\n")
    blocks[blocks.index(PROJECT_TABLE_MARKER) + 1] = "\n".join(rows)
    return "\n\n".join(blocks)


def render_permissions_reference() -> str:
    return PERMISSIONS_INTRODUCTION + "".join(
        f"| {feature} | `{action}` | {escape(purpose)} |\n"
        for feature, actions in load_permissions().items()
        for action, purpose in actions.items()
    )


def render_policies() -> dict[Path, str]:
    names, permissions = Names("FLEET", "ACCOUNT", "REGION"), load_permissions()
    policies = {
        "plan": build_caller_policy(permissions, names, may_apply=False),
        "apply": build_caller_policy(permissions, names, may_apply=True),
        "stack": build_stack_policy(names),
    }
    return {
        CHECKOUT / f"docs/reference/aws-policies/{name}.json": json.dumps(policy, indent=2) + "\n"
        for name, policy in policies.items()
    }


def escape(text: str) -> str:
    """Escape Markdown's special characters outside of code spans."""
    # A code span is kept as it is, and any other `*` or `<` gets a backslash.
    return re.sub(r"(?P<code>`[^`]*`)|[*<]", lambda match: match["code"] or f"\\{match[0]}", text)


def render_files() -> dict[Path, str]:
    commands = find_commands()
    return {
        index.FILE: render_index(commands),
        CHECKOUT / "docs/reference/commands.md": render_reference(commands),
        CHECKOUT / "docs/reference/spec-file.md": render_spec_reference(),
        CHECKOUT / "docs/reference/aws-permissions.md": render_permissions_reference(),
        **render_policies(),
        PROJECT_REFERENCE: render_project_reference(PROJECT_REFERENCE.read_text("utf-8")),
    }


if __name__ == "__main__":
    for output, content in render_files().items():
        output.write_text(content, "utf-8")
