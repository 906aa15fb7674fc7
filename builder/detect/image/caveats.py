"""List what an image's plan omits: as a question if behavior changes, and otherwise as a note."""

from __future__ import annotations

import posixpath
import re
import shlex
from collections.abc import Iterator
from typing import Final

from msgspec.structs import replace

from builder.detect.application import Application
from builder.detect.compose_file import Service
from builder.detect.configuration.backing_services import CLIENTS
from builder.detect.docker_and_procfile.dockerfile import Stage
from builder.detect.file_names import PRODUCTION_WORDS, split_words
from builder.detect.image import proxy
from builder.detect.image.composition import (
    FILE_NAME,
    Composition,
    classify_mount,
    get_dockerfile,
    is_source,
)
from builder.detect.image.dockerfiles import list_copy_targets, list_dockerfiles
from builder.detect.image.environment import Environment
from builder.detect.image.servers import has_password
from builder.detect.omissions import (
    ask_about_file,
    ask_about_service,
    ask_about_variables,
    format_set_command,
)
from builder.plan.connections import VARIABLE
from builder.plan.model import Image
from builder.plan.questions import BUILD_INPUTS, Question
from hart.config.secret_names import DEVELOPMENT
from hart.image.settings import is_within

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
# A volume that only passes these to the proxy would hide the files of later images.
COLLECTED_FILES: Final = re.compile(r".*/(?:static(?:_?files|_root)?|assets|packs|build|dist)")
STATIC_SETTING: Final = re.compile(r"""(?m)^STATIC_(URL|ROOT) *=.*["']([\w./-]+)["']""")
STATIC_SERVER: Final = re.compile(r"(?i)whitenoise|servestatic|storages\.backends")
DEVELOPMENT_SETTING: Final = re.compile(
    r"""(?m)^(DEBUG|ALLOWED_HOSTS|SECRET_KEY) *= *(?:True|\[\]|["'].{2,}["'])\s*(?:#|$)"""
)
RUN_ADVICE: Final = "make this the last line of [service] run in habitat/plan.toml:\n"


def _ask_about_other_image(composition: Composition, service: Service) -> tuple[str, Question]:
    key, question = ask_about_service(service, composition.main)
    servers = (one.name for one in composition.select(*CLIENTS))
    if shared := ", ".join(name for name in servers if name in service.depends_on):
        advice = (
            f"only this image can reach {shared}, so put the program into it, and add this to the "
            f'plan:\n[process.{service.name}]\nrun = "exec run-image COMMAND"'
        )
        return key, Question(question.problem, advice, [f"process.{service.name}.run"])
    advice = question.advice
    if (build := service.build) and build.context != ".":
        advice += f"\nfor a separate project: cd {build.context} && stead plan init"
        if names := ", ".join(f'{name} = "VALUE"' for name in (*build.args, *build.unset_args)):
            advice += f"\nadd this under its [image]: args = {{ {names} }}"
        advice += "\nstead up --host HOST --domain DOMAIN"
    if question.needs or service.name in composition.main.depends_on:
        advice += "\nif the image connects to it by name, also add this under [image]:"
        advice += f'\nhosts."{service.name}" = "ADDRESS:PORT"'
    return key, replace(question, advice=advice)


def ask_about_services(
    application: Application, composition: Composition, stage: Stage, proxy_text: str
) -> Iterator[tuple[str, Question]]:
    main = composition.main
    for service in composition.select("other"):
        yield _ask_about_other_image(composition, service)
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
    if "fastcgi" in proxy_text or (main.words or stage.command)[:1] == ("php-fpm",):
        problem = "the image serves FastCGI, but Stead's reverse proxy requires HTTP"
        root = (
            " -t public" if "/public" in proxy_text or application.has("public/index.php") else ""
        )
        advice = "add a web server to the image; or, for PHP's built-in one, " + RUN_ADVICE
        advice += f"exec run-image php -S 0.0.0.0:9000{root}"
        yield (
            "fastcgi",
            Question(problem, advice, ["service.run.-S"]),
        )
    _, protected = proxy.find_static(proxy_text, composition)
    if protected or proxy.ACCESS_RULE.search(proxy_text):
        problem = "the access rules of the proxy container do not apply"
        advice = "set password or allow-from in stead.toml if you need them, and accept"
        for url, path in protected.items():
            advice += f"\n{url} is not served; if all of its files are public, add under [image]:"
            advice += f'\nstatic."{url}" = "{path}"'
        yield "access", Question(problem, advice)


def ask_about_image(
    application: Application, composition: Composition, image: Image, stage: Stage
) -> Iterator[tuple[str, Question]]:
    words = composition.main.words
    if match := DEVELOPMENT_COMMAND.search(" ".join(words or stage.command)):
        problem = f"the start command is meant for development ({match[0]})"
        advice, needs = f"{RUN_ADVICE}exec run-image COMMAND", [] if words else ["service.run"]
        modules = [path.split("/")[-2] for path in application.files if path.endswith("/wsgi.py")]
        if modules and "runserver" in match[0]:
            address = f"0.0.0.0:{(image.ports or {}).get('port', 8000)}"
            advice = f"install gunicorn in the image, and {RUN_ADVICE}"
            advice += f"exec run-image gunicorn {modules[0]}.wsgi --bind {address}"
            needs = ["service.run.gunicorn"]
            problem += ", which rejects forms over HTTPS unless CSRF_TRUSTED_ORIGINS is set"
        yield "development", Question(problem, advice if needs else f"{advice}\nthen accept", needs)
    uses = application.search_all(DEVELOPMENT_SETTING, ".py")
    if places := [
        f"{use.match[1]} ({use.location})"
        for use in uses
        if use.file.endswith("/settings.py")
        if not re.search(rf"{use.match[1]}(?:\.extend|\.append| \+=)", application.texts[use.file])
    ]:
        problem = f"the code has fixed development values for {', '.join(places)}"
        yield "settings", Question(problem, "read them from variables, set those, and accept")
    for path in filter(COLLECTED_FILES.fullmatch, image.static.values()):
        if path in image.volumes:
            problem = f"{path} is kept as a volume, which hides the files of later images"
            advice = "if it has no uploads, move it from volumes to disposable under [image]"
            question = Question(problem, advice, [f"image.disposable.{path}"])
            yield f"volume.{path.rpartition('/')[2]}", question
    copies = list_copy_targets(application.texts.get(image.dockerfile, ""), stage)
    for mount in composition.main.volumes:
        is_copied = any(
            is_within(mount.target, path) or is_within(path, mount.target) for path in copies
        )
        if image.dockerfile and is_source(application, composition.path, mount) and not is_copied:
            problem = f"Compose mounts code at {mount.target}, but the image has none there"
            advice = f"if the application needs it, add this to {image.dockerfile}, and accept:\n"
            source = posixpath.join(posixpath.dirname(composition.path), mount.source)
            user = image.user or stage.user
            owner = f"--chown={user} " if user else ""
            advice += f"COPY {owner}{posixpath.relpath(source, image.context)} {mount.target}"
            yield f"mount.{mount.target.rpartition('/')[2]}", Question(problem, advice)


def ask_about_build(
    application: Application, composition: Composition, image: Image
) -> Iterator[tuple[str, Question]]:
    if get_dockerfile(composition.main) == "Dockerfile":
        for path in list_dockerfiles(application, ()):
            if PRODUCTION_WORDS & split_words(path) and "/" not in path:
                problem = f"the settings in {composition.path} are for Dockerfile, not for {path}"
                advice = f"check habitat/, which builds {image.dockerfile}, and accept; "
                advice += "or delete it, and choose with --image"
                yield "dockerfile", Question(problem, advice)
    overrides = composition.main.build.overrides if composition.main.build else {}
    if names := [key for key in overrides if not DEVELOPMENT.fullmatch(f"{key}={overrides[key]}")]:
        problem = (
            f"the build gets Compose's defaults for {', '.join(names)}, not the values in .env"
        )
        yield "args", Question(problem, "check args under [image] in habitat/plan.toml, and accept")
    args = composition.main.build.args if composition.main.build else {}
    for name, value in args.items():
        if image.dockerfile and name not in image.args and DEVELOPMENT.fullmatch(f"{name}={value}"):
            problem = f"the build argument {name} is for development, so the build gets its default"
            advice = "check that default, and accept; or add the argument to args under [image]"
            yield f"args.{name}", Question(problem, advice, [f"image.args.{name}"])
    if inputs := ", ".join(image.required_inputs):
        advice = "export each variable and create each file, or remove it under [image]"
        yield "build", Question(f"the build needs {inputs} on this machine", advice, [BUILD_INPUTS])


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
    scripts = (code for path, code in application.texts.items() if path.endswith("manage.py"))
    is_django = any("django" in code for code in scripts)
    for file in sorted(files & MIGRATIONS.keys()):
        pattern, command = MIGRATIONS[file]
        if file == "manage.py" and not is_django:
            pattern, command = "migrate|db upgrade", "python manage.py COMMAND"
        if composition.select("postgresql", "mariadb") and not re.search(pattern, text):
            advice = "mkdir -p habitat/hooks && "
            advice += f"printf '#!/bin/sh\\nexec run-image {command}\\n' > habitat/hooks/release"
            if not composition.awaited:
                problem = "no command seems to create the database's tables"
                yield "migrations", Question(problem, advice, ["hooks/release"])
    is_collected = any(map(COLLECTED_FILES.fullmatch, image.static.values()))
    settings = {use.match[1]: use.match[2] for use in application.search_all(STATIC_SETTING, ".py")}
    is_served = image.static or application.search(STATIC_SERVER, ".py")
    if is_django and settings.keys() == {"URL", "ROOT"} and not is_served:
        url, is_collected = f"/{settings['URL'].strip('/')}", True
        root = (stage.environment | composition.main.environment).get(settings["ROOT"])
        root = posixpath.normpath(posixpath.join(stage.workdir, root or settings["ROOT"]))
        advice = f'add the path of STATIC_ROOT under [image], probably:\nstatic."{url}" = "{root}"'
        problem = f"Django does not serve {url} in production"
        yield "assets", Question(problem, advice, [f"image.static.{url}"])
    if is_collected and is_django and "collectstatic" not in text:
        command = shlex.join(composition.main.command or stage.command)
        script = shlex.quote(f"python manage.py collectstatic --noinput && exec {command}")
        advice = f"{RUN_ADVICE}exec run-image sh -c {script}"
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
        if server.client.is_sql and "literal_password" in server.settings:
            problem = (
                f"{name} gets Compose's public or empty password, so only isolation protects it"
            )
            advice = (
                "to use a generated one, remove literal_password from habitat/default.toml, "
                "add the application's variable under [connections], and accept:\n"
                f'DB_PASSWORD = "{kind}.password"'
            )
            yield f"password.{name}", Question(problem, advice)
        yield from ((f"connection.{key}", question) for key, question in server.questions.items())
        for mount in server.service.volumes:
            if "initdb" in mount.target:
                advice = "once this is accepted and deployed, run: stead database shell < FILE"
                yield f"initdb.{name}", Question(f"{mount.source} is not run", advice)
    for file, names in (item for one in composition.own for item in one.absent_files.items()):
        missing = [name for name in names if environment.lacks(name)]
        if missing or not names:
            yield ask_about_file(file, missing)
    if names := environment.list_needed():
        yield ask_about_variables(names)
    yield from _ask_about_names(composition)
    shared = environment.list_overridden(composition.main)
    for service in composition.own:
        names, advice = shared, format_set_command(shared)
        if service is not composition.main:
            names = [name for name in environment.list_overridden(service) if name not in shared]
            advice = f"check the values of {service.name} in habitat/, and accept"
        if names:
            problem = f"Compose's defaults apply to {', '.join(names)}, not the values in .env"
            needs = [f"env.{name}" for name in names if name in shared]
            yield (
                f"defaults.{service.name}",
                Question(problem, advice, needs, per_environment=bool(needs)),
            )


def _ask_about_names(composition: Composition) -> Iterator[tuple[str, Question]]:
    declared = dict.fromkeys(name for one in composition.own for name in one.environment)
    if names := [name for name in declared if not VARIABLE.fullmatch(name)]:
        problem = f"{', '.join(names)} cannot be passed on: a name takes only letters, digits and _"
        advice = "use another form that the application reads, such as A_B for a.b, and accept"
        yield "names", Question(problem, advice)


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
    yield from (f"the command of {one.name}" for one in composition.select(*CLIENTS) if one.words)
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
