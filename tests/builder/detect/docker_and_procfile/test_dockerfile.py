"""Tests of the Dockerfile parser. `unread` lists the lines that it could not interpret."""

import pytest

from builder.detect.docker_and_procfile.dockerfile import parse_dockerfile

STAGES = """\
ARG VERSION=18
FROM --platform=$BUILDPLATFORM node:${VERSION}-slim AS Base
ARG VERSION
ENV PORT=3000 TITLE="a $VERSION"b RAW='$PORT' EMPTY= PATH=/x:$PATH
ENV OLD two words
WORKDIR /srv
CMD ["old"]
FROM golang AS unrelated
EXPOSE 1
from base
  workdir app
EXPOSE ${PORT}/tcp 53/udp
VOLUME ["/data", "/v${MISSING:-$VERSION}"]
ENTRYPOINT ["node", \\
  # a comment

  "a.js"]
HEALTHCHECK --interval=3s \\
CMD node check.js
RUN echo "a <<B" && cat <<-'END' >file
USER nobody
\tEND
"""


def test_the_last_stage_inherits_only_from_its_base():
    dockerfile = parse_dockerfile(STAGES)
    stage = dockerfile.find_stage()
    assert dockerfile.unread == ()
    # `USER nobody` is inside a here-document, so it sets no user.
    assert (stage.image, stage.workdir) == ("node:18-slim", "/srv/app")
    assert (stage.ports, stage.volumes) == ([3000], ["/data", "/v18"])
    # As in Docker, ENTRYPOINT resets the inherited CMD.
    assert (stage.entrypoint, stage.command) == (("node", "a.js"), ())
    assert stage.healthcheck == ("/bin/sh", "-c", "node check.js")
    assert stage.environment == {
        "PORT": "3000",
        "TITLE": "a 18b",
        "RAW": "$PORT",
        "EMPTY": "",
        "PATH": "/x:${PATH}",
        "OLD": "two words",
    }


def test_a_target_and_build_arguments_apply():
    stage = parse_dockerfile(STAGES, {"VERSION": "22"}).find_stage("base")
    assert (stage.image, stage.command, stage.ports) == ("node:22-slim", ("old",), [])


@pytest.mark.parametrize("line", ["EXPOSE $P", "ENV A='b", "ENV", "FROM", "RUN <<A", "CDM a"])
def test_an_invalid_instruction_is_reported(line):
    dockerfile = parse_dockerfile(f"FROM a\nEXPOSE 80\n{line}\n")
    assert [part.place for part in dockerfile.unread] == ["line 3"]
    assert dockerfile.find_stage().ports == [80]


def test_a_value_cannot_grow_without_limit():
    """Doubling the value 25 times would produce 32 MiB."""
    assert parse_dockerfile("FROM a\nENV A=a\n" + "ENV A=$A$A\n" * 25).unread
