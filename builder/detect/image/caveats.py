"""List what an image's plan omits: as a question if behavior changes, and otherwise as a note."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from typing import Final

from builder.detect.application import Application
from builder.detect.docker_and_procfile.dockerfile import Stage
from builder.detect.image.composition import FILE_NAME, Composition, classify_mount
from builder.detect.image.environment import Environment
from builder.detect.image.servers import has_password
from builder.detect.omissions import ask_about_file, ask_about_service, format_set_command
from builder.plan.model import Image
from builder.plan.questions import Question

DEVELOPMENT_COMMAND: Final = re.compile(
    r"\b(?:runserver\w*|nodemon|ts-node-dev|start:dev|(?:run|yarn|pnpm|next|fastapi) dev)\b"
    r"|--(?:debug|watch|inspect)\b"
)
# Maps a framework's file to a pattern for the commands that migrate, and to the usual one.
MIGRATIONS: Final = {
    "manage.py": ("migrate", "python manage.py migrate"),
    "artisan": ("migrate|AUTORUN", "php artisan migrate --force"),
    "db/schema.rb": ("db:", "bin/rails db:prepare"),
    "alembic.ini": ("alembic.* upgrade|migrate", "alembic upgrade head"),
    "prisma/schema.prisma": ("migrate|db push", "npx prisma migrate deploy"),
}
RUN_ADVICE: Final = 'set this under [service] in habitat/plan.toml:\nrun = "exec run-image {}"'


def ask_about_services(
    application: Application, composition: Composition, stage: Stage, proxy_text: str
) -> Iterator[tuple[str, Question]]:
    main = composition.main
    for service in composition.select("other"):
        yield ask_about_service(service, main)
    for service in composition.own:
        for part in service.unread:
            advice = "correct or remove it, delete habitat/, and deploy again"
            yield part.place.removeprefix("services."), Question(str(part), advice)
    for mount in main.volumes:
        is_file = FILE_NAME.fullmatch(mount.target) and not composition.is_development
        if is_file and not classify_mount(application, composition, mount):
            name = mount.target.rpartition("/")[2]
            advice = (
                f"copy {mount.source} to habitat/config/{name}, and add this under [image] in "
                f'habitat/plan.toml:\nconfig_files."{name}" = "{mount.target}"'
            )
            needs = [f"image.config_files.{name}"]
            yield f"mount.{name}", Question(f"{mount.target} is not mounted", advice, needs)
    needs = [] if main.words else ["service.run"]
    if match := DEVELOPMENT_COMMAND.search(" ".join(main.words or stage.command)):
        problem = f"the start command is meant for development ({match[0]})"
        advice = RUN_ADVICE.format("--exec COMMAND") + ("" if needs else "\nthen accept")
        yield "development", Question(problem, advice, needs)
    if "fastcgi" in proxy_text or (main.words or stage.command)[:1] == ("php-fpm",):
        problem = "the image serves FastCGI, but Stead's reverse proxy requires HTTP"
        root = (
            " -t public" if "/public" in proxy_text or application.has("public/index.php") else ""
        )
        advice = "add a web server to the image; or, for PHP's built-in one, " + RUN_ADVICE
        yield (
            "fastcgi",
            Question(problem, advice.format(f"php -S 0.0.0.0:9000{root}"), ["service.run.-S"]),
        )
    if re.search(r"\b(?:auth_basic|auth_request|basic_?auth|allow \d+)\b", proxy_text):
        problem = "the access rules of the proxy container do not apply"
        yield "access", Question(problem, "set password or allow-from in stead.toml, and accept")


def ask_about_manual_steps(
    application: Application, composition: Composition, image: Image, stage: Stage
) -> Iterator[tuple[str, Question]]:
    """Ask about the steps that the users of this Compose file must run by hand."""
    text = " ".join(word for service in composition.own for word in service.words)
    text += " " + application.texts.get(image.dockerfile, "")
    for _ in range(2):  # A script may call another one.
        names = set(re.findall(r"[\w.-]+", re.sub(r"(?m)^\s*#.*", "", text)))
        for path, code in application.texts.items():
            if path.rpartition("/")[2] in names and not re.search(r"\b(?:local|dev)/|\.toml", path):
                text += f"\n{code}"
    text = re.sub(r"(?m)^\s*#.*", "", text)
    tops = (image.context, image.dockerfile.rpartition("/")[0])
    files = {path.removeprefix(f"{top}/") for path in application.files for top in tops}
    for file in sorted(files & MIGRATIONS.keys()):
        pattern, command = MIGRATIONS[file]
        if composition.select("postgresql", "mariadb") and not re.search(pattern, text):
            advice = "mkdir -p habitat/hooks && "
            advice += f"printf '#!/bin/sh\\nexec run-image {command}\\n' > habitat/hooks/release"
            if not composition.awaited:
                problem = "no command seems to create the database's tables"
                yield "migrations", Question(problem, advice, ["hooks/release"])
    is_collected = set(image.static.values()).intersection(image.disposable)
    if is_collected and "manage.py" in files and "collectstatic" not in text:
        command = shlex.join(composition.main.command or stage.command)
        script = shlex.quote(f"python manage.py collectstatic --noinput && exec {command}")
        advice = "make this the command of [service] run in habitat/plan.toml:\n"
        advice += f"exec run-image sh -c {script}"
        yield (
            "static",
            Question("no command collects the static files", advice, ["service.run.collectstatic"]),
        )


def ask_about_environment(
    composition: Composition, environment: Environment
) -> Iterator[tuple[str, Question]]:
    for server, requirement in zip(environment.servers, environment.requirements, strict=False):
        name, kind = server.service.name, server.kind
        has_login = has_password(requirement.variables) or "literal_password" in server.settings
        if requirement.service.password_key and not has_login:
            advice = (
                "add the variable that the application reads under [connections] in "
                f'habitat/plan.toml, such as one of:\nDATABASE_URL = "{kind}.url"\n'
                f'DB_PASSWORD = "{kind}.password"'
            )
            problem = f"no process receives the password of {name}"
            yield f"database.{name}", Question(problem, advice, [f"{kind}.password"])
        for mount in server.service.volumes:
            if "initdb" in mount.target:
                advice = "accept this, and then run its SQL with: stead database shell < FILE"
                yield f"initdb.{name}", Question(f"{mount.source} is not run", advice)
    for file, names in (item for one in composition.own for item in one.absent_files.items()):
        missing = [name for name in names if environment.lacks(name)]
        if missing or not names:
            yield ask_about_file(file, missing)
    if names := environment.list_needed():
        problem = f"no production value is declared for {', '.join(names)}"
        yield "variables", Question(problem, format_set_command(names), names)


def list_harmless(
    application: Application, image: Image, composition: Composition
) -> Iterator[str]:
    main = composition.main
    if composition.is_development:
        yield f"the development settings of {main.name}"
    yield from (
        f"{proxy.name} (Stead's proxy replaces it)" for proxy in composition.select("proxy")
    )
    yield from (f"the service {service.name}" for service in composition.select("tool"))
    for mount in main.volumes:
        if not classify_mount(application, composition, mount):
            yield f"the mount at {mount.target}"
    for port in main.ports:
        if port.protocol != "tcp" or port.target not in (image.ports or {}).values():
            yield f"port {port.target}/{port.protocol}"
        elif port.is_loopback:
            yield 'publishing only on loopback (set host = "127.0.0.1" in default.toml)'
    yield from dict.fromkeys(key for service in composition.own for key in service.skipped_keys)
    for service in composition.own[1:]:
        if service.ports or service.healthcheck:
            yield f"the {'ports' if service.ports else 'health check'} of {service.name}"
