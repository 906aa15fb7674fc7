"""Reading, verifying and merging images, against the rules of the OCI image format."""

import gzip
import io
import json
import sqlite3
import struct
import tarfile
from contextlib import ExitStack, closing
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from builder.image.flatten import FlatImage
from builder.image.layer_cache import LayerCache
from builder.image.layout import open_image
from builder.outputs.attestations.image_contents import list_components, list_runtimes
from hart.archive.zstd import compress
from steadlib.errors import FormatError, TrustError
from tests.support.builder.image_layers import merge_layers
from tests.support.packages.oci_archive import (
    PLATFORM,
    Layout,
    compute_digest,
    directory,
    file,
    hard_link,
    make_layer,
    symlink,
)

LAYER = make_layer(file("a", b"one"))


def list_members(image: FlatImage) -> dict[str, tarfile.TarInfo]:
    image.write(output := io.BytesIO())
    with tarfile.open(fileobj=io.BytesIO(output.getvalue())) as archive:
        return {member.name: member for member in archive}


def read(path, platform=PLATFORM) -> str:
    """Return the content of /a in the image archive at `path`."""
    with open_image(path, platform, path.parent, "image") as stored, ExitStack() as stack:
        cache = LayerCache(Path(stack.enter_context(TemporaryDirectory(dir=path.parent))))
        return stored.merge_layers(cache, stack).read_text("/a")


@pytest.mark.parametrize("whiteout", ["d/.wh..wh..opq", ".wh.d"])
@pytest.mark.parametrize("order", [1, -1])
def test_a_whiteout_hides_only_lower_layers(whiteout, order) -> None:
    image = merge_layers(
        [file("d/e/old"), file("d/old"), file("x")], [file(whiteout), file("d/e/new")][::order]
    )
    assert sorted(list_members(image)) == ["d", "d/e", "d/e/new", "x"]


def test_a_hard_link_keeps_its_content_when_its_target_is_replaced() -> None:
    image = merge_layers(
        [file("a", b"1")], [hard_link("b", "a"), hard_link("c", "./b")], [file("a", b"2")]
    )
    assert [image.read_text(name) for name in "abc"] == ["2", "1", "1"]
    assert list_members(image)["c"].linkname == "b"


@pytest.mark.parametrize("target", ["/usr/lib", "usr/lib", "../../usr/lib"])
def test_a_member_below_a_link_stays_inside_the_root(target) -> None:
    image = merge_layers([symlink("lib", target)], [file("lib/x")])
    assert list(list_members(image)) == ["lib", "usr", "usr/lib", "usr/lib/x"]


def test_an_opaque_directory_that_replaces_a_link_spares_its_target() -> None:
    image = merge_layers([file("d/x"), symlink("l", "d")], [directory("l"), file("l/.wh..wh..opq")])
    assert list(list_members(image)) == ["d", "d/x", "l"]


@pytest.mark.parametrize(
    ("members", "error"),
    [
        ([file("../x")], TrustError),
        ([file("/a/../../x")], TrustError),
        ([file("../.wh.x")], TrustError),
        ([hard_link("x", "../y")], TrustError),
        ([hard_link("x", "/missing")], FormatError),
        ([symlink("a", "a"), file("a/x")], FormatError),
        ([file("a"), file("a/x")], FormatError),
    ],
)
def test_an_invalid_layer_is_refused(members, error) -> None:
    with pytest.raises(error):
        merge_layers(members)


def test_a_layer_may_lack_its_padding_but_no_content() -> None:
    """LAYER has a 512-byte header and 3 bytes of content, padded to 1024 bytes."""
    assert FlatImage([io.BytesIO(LAYER[:515]), io.BytesIO()]).read_text("a") == "one"
    for damaged in (LAYER[:514], LAYER[:1024] + b"x" * 1024):
        with pytest.raises(FormatError):
            FlatImage([io.BytesIO(damaged)])


def test_devices_attributes_and_large_ids_are_left_out() -> None:
    program = file("p", mode=0o4755, uid=70000, gid=33, pax_headers={"SCHILY.xattr.user.a": "b"})
    (member,) = list_members(merge_layers([program, file("null", type=tarfile.CHRTYPE)])).values()
    # UID 70000 becomes 65534 (nobody).
    assert (member.mode, member.uid, member.gid, member.pax_headers) == (0o4755, 65534, 33, {})


@pytest.mark.parametrize("pack", [bytes, gzip.compress, lambda data: compress(data, 1)])
def test_layers_and_archives_may_be_compressed(tmp_path, pack) -> None:
    layout = Layout()
    path = layout.write(tmp_path / "i", layout.add_image([LAYER], {}, compress=pack))
    path.write_bytes(pack(path.read_bytes()))
    assert read(path) == "one"


@pytest.mark.parametrize("blob", [1, 2, 3], ids=["config", "layer", "manifest"])
def test_a_changed_blob_is_refused(tmp_path, blob) -> None:
    layout = Layout()
    image = layout.add_image([LAYER], {})
    name = list(layout.files)[blob]
    layout.files[name] = layout.files[name][::-1]
    with pytest.raises(TrustError):
        read(layout.write(tmp_path / "i", image))


@pytest.mark.parametrize("pack", [bytes, gzip.compress])
def test_a_layer_must_match_its_diff_id(tmp_path, pack) -> None:
    layout = Layout()
    image = layout.add_image([LAYER], {}, compress=lambda _: pack(make_layer()))
    with pytest.raises(TrustError):
        read(layout.write(tmp_path / "i", image))


def test_the_platform_selects_the_image_of_an_index(tmp_path) -> None:
    layout = Layout()
    images = [
        layout.add_image([make_layer(file("a", name.encode()))], {}, platform=name)
        for name in ("unknown/unknown", "linux/amd64/v3", "linux/arm64/v8", "linux/amd64")
    ]
    path = layout.write(tmp_path / "i", layout.add_document("index", manifests=images))
    assert read(path, "linux/amd64") == "linux/amd64"
    assert read(path, "linux/arm64") == "linux/arm64/v8"
    # An ARM image is refused, even if its index entry claims amd64.
    for entry in (images[2], images[2] | {"platform": images[3]["platform"]}):
        with pytest.raises(FormatError) as caught:
            read(layout.write(path, entry), "linux/amd64")
        assert caught.value.data["platforms"] == ["linux/arm64"]


def test_the_older_format_of_docker_save_is_verified_too(tmp_path) -> None:
    layout = Layout()
    layout.add_image([LAYER], {})
    config = list(layout.files.values())[1]
    name = f"{compute_digest(config)[7:]}.json"
    manifest = json.dumps([{"Config": name, "Layers": ["1/layer.tar"]}]).encode()
    members = [file(name, config), file("manifest.json", manifest), symlink("1/layer.tar", "../l")]
    (path := tmp_path / "i").write_bytes(make_layer(*members, file("l", LAYER)))
    assert read(path) == "one"
    path.write_bytes(make_layer(*members, file("l", make_layer())))
    with pytest.raises(TrustError):
        read(path)


@pytest.mark.parametrize(
    "data", [b"", b"text", b"\x1f\x8b", LAYER, make_layer(file("index.json", b"{}"))], ids=len
)
def test_other_files_are_not_images(tmp_path, data) -> None:
    (tmp_path / "i").write_bytes(data)
    with pytest.raises(FormatError):
        read(tmp_path / "i")


def test_the_inventory_lists_installed_packages(tmp_path) -> None:
    # Build an RPM header with the string tags 1000 to 1002: name "r", version 4 and release 5.
    index = b"".join(struct.pack(">4I", 1000 + number, 6, 2 * number, 1) for number in range(3))
    with closing(sqlite3.connect(":memory:")) as database:
        header = struct.pack(">2I", 3, 6) + index + b"r\x004\x005\x00"
        database.execute("CREATE TABLE Packages AS SELECT ? AS blob", [header])
        rpm = database.serialize()
    status = b"Package: a\nVersion: 1\n\nPackage: gone\nStatus: deinstall ok config-files\n"
    members = [
        file("etc/os-release", b'ID="os"\n'),
        file("var/lib/dpkg/status", status),
        file("var/lib/dpkg/status.d/b", b"Package: b\nVersion: 2\n"),
        file("lib/apk/db/installed", b"P:musl\nV:3-r0\np:so:libc\n"),
        file("var/lib/rpm/rpmdb.sqlite", rpm),
        file("var/lib/rpm/Packages", b"Berkeley DB" * 100),
        file("srv/app/node_modules/ms/package.json", b'{"name": "ms", "version": "6"}'),
    ]
    warnings = []
    components = list_components(merge_layers(members), tmp_path, warnings.append)
    assert {component.purl.partition("?")[0] for component in components} == {
        "pkg:deb/os/a@1",
        "pkg:deb/os/b@2",
        "pkg:apk/os/musl@3-r0",
        "pkg:rpm/os/r@4-5",
        "pkg:npm/ms@6",
        "pkg:generic/unlisted-packages",
    }
    # The warning is about the unreadable Berkeley DB file.
    assert len(warnings) == 1


def test_the_runtimes_of_official_images_are_components():
    found = list_runtimes(["PYTHON_VERSION=3.12.1", "JAVA_VERSION=jdk-17.0.9+9", "APP_VERSION=2"])
    assert [one.purl for one in found] == ["pkg:generic/python@3.12.1", "pkg:generic/java@17.0.9"]


def test_the_attestation_that_docker_29_saves_is_not_a_second_image(tmp_path) -> None:
    layout = Layout()
    image, attestation = layout.add_image([LAYER], {}), layout.add_image([], {})
    del attestation["platform"]
    attestation["annotations"] = {"io.containerd.manifest.subject": image["digest"]}
    assert read(layout.write(tmp_path / "i", image, attestation)) == "one"


def test_an_index_offers_only_the_platforms_that_were_pulled(tmp_path) -> None:
    layout = Layout()
    images = [
        layout.add_image([LAYER], {}, platform="linux/arm64"),
        *(Layout().add_image([LAYER], {}, platform=name) for name in ("linux/amd64", "linux/386")),
    ]
    path = layout.write(tmp_path / "i", layout.add_document("index", manifests=images))
    assert read(path, "linux/arm64") == "one"
    with pytest.raises(FormatError) as caught:
        read(path, "linux/amd64")
    assert caught.value.data["platforms"] == ["linux/arm64"]
