"""A Dockerfile that no machine can build is refused before Stead is installed on the build host."""

from contextlib import nullcontext
from unittest.mock import MagicMock

import pytest

from stead.apply.packages.releases import BuildOptions
from stead.cli.project import first_plan
from stead.hosts.build_source import PlanChoice
from steadlib.errors import NotFoundError


@pytest.mark.slow
@pytest.mark.parametrize(
    ("choice", "is_refused"),
    [(PlanChoice(image="./Dockerfile"), True), (PlanChoice(native=True), False)],
)
def test_a_dockerfile_needs_an_image_builder(tmp_path, monkeypatch, choice, is_refused):
    (tmp_path / "Dockerfile").write_text("FROM scratch\n")
    monkeypatch.setenv("STEAD_IMAGE_BUILDER", "none")
    monkeypatch.setattr(first_plan, "can_build_locally", lambda _: False)
    monkeypatch.setattr(first_plan, "BuildJob", MagicMock())
    connections = MagicMock(ring_name="", usable=["deploy@web1"])
    connections.fleet.builder = ""
    connections.survey.return_value.system = MagicMock(stead_release="", cpu_architecture="x86_64")
    connections.log_in.return_value.run.return_value = ""  # The host has no image builder.

    with pytest.raises(NotFoundError) if is_refused else nullcontext():
        first_plan.review_first_plan(
            MagicMock(path=tmp_path), connections, BuildOptions(choice=choice)
        )
