"""Tests for parsing, rendering and relocating metafiles.

Metafiles are small text files at the top of a package that hold its metadata, such as IDENT (its
identifier), TARGET (its platform) and TDEPS (its transitive dependencies).
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from hart.ident import Ident
from hart.metafiles import INDEXED, METAFILES, Metadata, parse, read, read_bounded, render, reroot
from hart.root import Root
from hart.target import Target
from steadlib import limits
from steadlib.errors import FormatError, LimitError, NotFoundError
from tests.support.packages.building import list_entry_names

WEB = Ident("acme", "web", "1.0", "20260102030405")
LIB = Ident("acme", "lib", "2", "20260102030405")
PREFIX = f"/hab/pkgs/{WEB}"
REQUIRED_FILES = {"IDENT": f"{WEB}\n".encode(), "TARGET": b"x86_64-linux\n"}


def parse_with(**files: bytes) -> Metadata:
    return parse({**REQUIRED_FILES, **files})


def test_missing_metafiles_have_defaults() -> None:
    assert parse(REQUIRED_FILES) == Metadata(ident=WEB, target=Target.X86_64_LINUX)


def test_all_metafiles_are_read() -> None:
    meta = parse_with(
        DEPS=f"{LIB}\n".encode(),
        TDEPS=f"  {LIB}  \r\n\n".encode(),
        PATH=f"{PREFIX}/bin:{PREFIX}/sbin\n".encode(),
        RUNTIME_PATH=f"{PREFIX}/bin:/hab/pkgs/{LIB}/bin\n".encode(),
        RUNTIME_ENVIRONMENT=b"PATH=/legacy\nJAVA_OPTS=-Xa=b -c\nEMPTY=\nnonsense\n",
        RUNTIME_ENVIRONMENT_PROVENANCE=f"JAVA_OPTS={LIB} {WEB}\n".encode(),
        EXPORTS=b"port=server.port\nhost = h\n",
        EXPOSES=b"80 443 none 0 70000\n",
        BINDS=b"db=port host\n",
        BINDS_OPTIONAL=b"cache=port\n",
        INTERPRETERS=f"{PREFIX}/bin/sh\n{PREFIX}/bin/bash\n".encode(),
        CFLAGS=f"-I{PREFIX}/include\n".encode(),
        SVC_USER=b"root\n",
        SVC_GROUP=b"hab\n",
        SHUTDOWN_SIGNAL=b"QUIT\n",
        SHUTDOWN_TIMEOUT=b"30\n",
        PACKAGE_TYPE=b"native\n",
        BUILD_ROOT=b"/hab\n",
        RELOCATABLE=b"yes\n",
        TEMPLATES=b"strict\n",
        TYPE=b"standalone",
        **{"default.toml": b"a = 1\n", "service.toml": b"[ready]\n", "config.schema.json": b"{}"},
    )
    assert meta.deps == meta.tdeps == (LIB,)
    assert meta.path == (f"{PREFIX}/bin", f"{PREFIX}/sbin")
    # PATH and the line without "=" are dropped, as are the invalid ports below.
    assert meta.runtime_environment == {"JAVA_OPTS": "-Xa=b -c", "EMPTY": ""}
    assert meta.runtime_environment_provenance == {"JAVA_OPTS": (str(LIB), str(WEB))}
    assert meta.exports["port"] == "server.port"
    assert meta.exposes == (80, 443)
    assert meta.binds == {"db": ("port", "host")}
    assert meta.binds_optional == {"cache": ("port",)}
    assert (meta.svc_user, meta.svc_group, meta.shutdown_signal, meta.shutdown_timeout_s) == (
        "root",
        "hab",
        "QUIT",
        30.0,
    )
    assert meta.interpreters == (f"{PREFIX}/bin/sh", f"{PREFIX}/bin/bash")
    assert meta.package_type == "native"
    assert meta.relocatable
    assert meta.strict_templates
    assert meta.is_service
    assert (meta.default_config, meta.service, meta.schema) == ("a = 1\n", "[ready]\n", "{}")


def test_blank_path_metafile_gives_an_empty_path() -> None:
    """Habitat packages from 2016 have such a file."""
    assert parse_with(PATH=b"\n").path == ()


def test_path_entries_outside_the_package_are_dropped() -> None:
    """The package prefix must match whole path components."""
    assert parse_with(
        PATH=f"/usr/bin:{PREFIX}0/bin:{PREFIX}/bin:{PREFIX}:/opt{PREFIX}/bin".encode()
    ).path == (
        f"{PREFIX}/bin",
        PREFIX,
        f"/opt{PREFIX}/bin",  # Habitat uses /opt/hab on macOS.
    )


def test_path_entries_cannot_escape_with_dot_dot() -> None:
    assert parse_with(
        PATH=f"{PREFIX}/../../../lib/bin:{PREFIX}/..:{PREFIX}/a/../bin".encode()
    ).path == (f"{PREFIX}/a/../bin",)


@pytest.mark.parametrize("name", ["PATH", "RUNTIME_PATH", "LD_RUN_PATH", "PKG_CONFIG_PATH"])
@pytest.mark.parametrize(
    "entry", ["bin", ".", "../bin", f"{PREFIX}/a\nb", f"{PREFIX}/\x1b[2J", f"\t/x\n/{PREFIX}"]
)
def test_relative_path_entries_and_control_characters_are_dropped(name: str, entry: str) -> None:
    """A relative entry would run programs from the current directory."""
    meta = parse_with(**{name: f"{entry}:{PREFIX}/bin".encode()})
    entries_by_metafile = {
        "PATH": meta.path,
        "RUNTIME_PATH": meta.runtime_path,
        "LD_RUN_PATH": meta.ld_run_path,
        "PKG_CONFIG_PATH": meta.pkg_config_path,
    }
    assert entries_by_metafile[name] == (f"{PREFIX}/bin",)


def test_nul_byte_becomes_a_replacement_character() -> None:
    """A NUL in a variable, path or user name would prevent the program from starting."""
    meta = parse_with(
        RUNTIME_ENVIRONMENT=b"A=1\0\xff\n",
        RUNTIME_PATH=b"/a\0b",
        SVC_USER=b"ro\0ot",
        SHUTDOWN_SIGNAL=b"TE\0RM",
    )
    assert meta.runtime_environment == {"A": "1\ufffd\ufffd"}
    assert (meta.runtime_path, meta.svc_user, meta.shutdown_signal) == (
        ("/a\ufffdb",),
        "ro\ufffdot",
        "TE\ufffdRM",
    )


def test_duplicate_dependencies_are_removed() -> None:
    """TDEPS keeps the last occurrence, as the builder does. DEPS keeps the first."""
    other = Ident("acme", "other", "1", "20260102030405")
    content = f"{LIB}\n{other}\n{LIB}\n".encode()
    meta = parse_with(DEPS=content, TDEPS=content, BUILD_DEPS=content, BUILD_TDEPS=content)
    assert (meta.deps, meta.build_deps) == ((LIB, other), (LIB, other))
    assert (meta.tdeps, meta.build_tdeps) == ((other, LIB), (other, LIB))


def test_service_user_or_run_hook_marks_a_package_as_a_service() -> None:
    """SVC_USER identifies a service in an archive, and `hooks/run` or `run` does so on disk."""
    assert not parse_with(default_toml=b"").is_service
    assert parse_with(SVC_USER=b"hab").is_service
    assert parse({**REQUIRED_FILES, "hooks/run": b""}).is_service
    assert parse({**REQUIRED_FILES, "run": b""}).is_service


@pytest.mark.parametrize(
    "files",
    [
        {"IDENT": b""},
        {"IDENT": b"acme/web"},
        {"IDENT": b"acme/../1/20260102030405"},
        {"IDENT": b"\xff\xfe"},
        {"TARGET": b""},
        {"TARGET": b"pdp11-unix"},
        {"DEPS": b"acme/lib\n"},
        {"TDEPS": b"acme/lib/1/2026\n"},
        {"TDEPS": f"{LIB}\n{WEB}\n".encode()},
        {"DEPS": f"{WEB}\n".encode()},
        {"BUILD_DEPS": b"not an ident\n"},
    ],
)
def test_unusable_identity_or_dependencies_are_refused(files: dict[str, bytes]) -> None:
    with pytest.raises(FormatError):
        parse_with(**files)


def test_ident_and_target_are_required() -> None:
    for name in REQUIRED_FILES:
        with pytest.raises(FormatError, match=f"no metafile {name}"):
            parse({key: value for key, value in REQUIRED_FILES.items() if key != name})


def test_windows_lists_are_split_at_semicolons() -> None:
    """The depot shows packages of all targets."""
    meta = parse_with(TARGET=b"x86_64-windows\r\n", PATH=rb"\hab\pkgs\x\bin;\hab\pkgs\x\sbin")
    assert meta.path == (r"\hab\pkgs\x\bin", r"\hab\pkgs\x\sbin")


def test_rendering_is_sorted_and_leaves_out_defaults() -> None:
    """The same metadata gives the same bytes."""
    assert list(render(parse(REQUIRED_FILES))) == ["IDENT", "TARGET"]
    meta = replace(
        parse(REQUIRED_FILES),
        runtime_environment={"B": "2", "A": "1"},
        exposes=(443, 80),
        shutdown_timeout_s=8.0,
    )
    files = render(meta)
    assert files["RUNTIME_ENVIRONMENT"] == b"A=1\nB=2\n"
    assert files["EXPOSES"] == b"443 80\n"
    assert files["SHUTDOWN_TIMEOUT"] == b"8\n"
    assert list(files) == sorted(files)


def test_unrepresentable_value_is_refused() -> None:
    """The format cannot hold newlines in values, `=` in names or fractional seconds."""
    for fields in (
        {"runtime_environment": {"A": "1\nB=2"}},
        {"runtime_environment": {"A=B": "1"}},
        {"runtime_environment": {"": "1"}},
        {"interpreters": ("/a\n/b",)},
        {"svc_user": "root\nhab"},
        {"shutdown_timeout_s": 1.5},
    ):
        with pytest.raises(FormatError):
            render(replace(parse(REQUIRED_FILES), **fields))  # type: ignore[arg-type]


WORD = st.from_regex(r"[A-Za-z_][A-Za-z0-9_.-]{0,20}", fullmatch=True)
LINE = st.from_regex(r"[!-~]([ -~]{0,30}[!-~])?", fullmatch=True)
DIRECTORIES = st.lists(WORD.map(lambda word: f"{PREFIX}/{word}"), max_size=4).map(tuple)
IDENTS = st.lists(
    st.builds(
        lambda name, number: Ident("acme", name, "1.0", f"{number:014}"),
        st.sampled_from("abc"),
        st.integers(0, 99),
    ),
    max_size=4,
    unique=True,
).map(tuple)
METADATA = st.builds(
    Metadata,
    ident=st.just(WEB),
    target=st.just(Target.X86_64_LINUX),
    deps=IDENTS,
    tdeps=IDENTS,
    build_deps=IDENTS,
    path=DIRECTORIES,
    runtime_path=DIRECTORIES,
    interpreters=DIRECTORIES,
    ldflags=st.one_of(st.just(""), LINE),
    runtime_environment=st.dictionaries(WORD.filter(lambda word: word != "PATH"), LINE, max_size=4),
    exports=st.dictionaries(WORD, WORD, max_size=4),
    binds=st.dictionaries(WORD, st.lists(WORD, max_size=3).map(tuple), max_size=3),
    exposes=st.lists(st.integers(1, 65535), max_size=3).map(tuple),
    svc_user=st.just("hab"),
    svc_group=st.one_of(st.none(), WORD),
    shutdown_timeout_s=st.one_of(st.none(), st.integers(0, 10**6).map(float)),
    package_type=st.sampled_from(["standard", "native"]),
    manifest=st.text(st.characters(codec="utf-8")),
    default_config=st.text(st.characters(codec="utf-8")),
    schema=st.one_of(st.none(), st.text(st.characters(codec="utf-8"))),
    service=st.one_of(st.none(), st.text(st.characters(codec="utf-8"))),
    relocatable=st.booleans(),
    strict_templates=st.booleans(),
    is_service=st.just(True),
)


@given(METADATA)
@pytest.mark.slow
def test_metadata_round_trips(meta: Metadata) -> None:
    """Rendering produces only known file names."""
    files = render(meta)
    assert parse(files) == meta
    # INDEXED holds the names of the files that are read as metadata.
    assert set(files) <= INDEXED
    assert {
        "default.toml",
        "service.toml",
        "config.schema.json",
        "bundle.toml",
    } == INDEXED - METAFILES
    assert {"FILES"} == METAFILES - INDEXED


@given(st.dictionaries(st.sampled_from(sorted(INDEXED)), st.binary(max_size=200)))
def test_arbitrary_content_raises_only_format_error(files: dict[str, bytes]) -> None:
    """Metafiles are untrusted input."""
    with contextlib.suppress(FormatError):
        assert parse({**REQUIRED_FILES, **files}).ident.is_full


def test_paths_of_a_relocatable_package_move_with_the_root() -> None:
    """Only a leading root is replaced, and only if the package is marked RELOCATABLE."""
    meta = parse_with(
        RELOCATABLE=b"yes",
        PATH=f"{PREFIX}/bin".encode(),
        RUNTIME_PATH=f"{PREFIX}/bin:/usr/hab/pkgs/x".encode(),
        INTERPRETERS=f"{PREFIX}/bin/sh".encode(),
        CFLAGS=f"-I{PREFIX}/include -I/opt/hab/pkgs/y".encode(),
        LDFLAGS=f"-L{PREFIX}/lib".encode(),
        RUNTIME_ENVIRONMENT=f"A={PREFIX}/a:{PREFIX}/b\nB=--x={PREFIX} /x{PREFIX}".encode(),
    )
    new_prefix = f"/srv/x/pkgs/{WEB}"
    moved = reroot(meta, Path("/srv/x"))
    assert moved.path == (f"{new_prefix}/bin",)
    assert moved.runtime_path == (f"{new_prefix}/bin", "/usr/hab/pkgs/x")
    assert moved.interpreters == (f"{new_prefix}/bin/sh",)
    assert moved.cflags == f"-I{new_prefix}/include -I/opt/hab/pkgs/y"
    assert moved.ldflags == f"-L{new_prefix}/lib"
    assert moved.runtime_environment == {
        "A": f"{new_prefix}/a:{new_prefix}/b",
        "B": f"--x={new_prefix} /x{PREFIX}",
    }
    assert reroot(meta, Path("/hab")) == meta
    assert reroot(replace(meta, relocatable=False), Path("/srv/x")) == replace(
        meta, relocatable=False
    )


def test_paths_are_relocated_from_the_build_root() -> None:
    meta = parse_with(
        RELOCATABLE=b"yes",
        BUILD_ROOT=b"/tmp/r\n",
        PATH=f"/tmp/r/pkgs/{WEB}/bin:{PREFIX}/bin".encode(),
    )
    assert meta.path == (f"/tmp/r/pkgs/{WEB}/bin",)
    assert reroot(meta, Path("/hab")).path == (f"{PREFIX}/bin",)


def test_metadata_is_read_from_a_directory_and_relocated(tmp_path: Path) -> None:
    release = tmp_path / "r"
    (release / "hooks").mkdir(parents=True)
    (release / "hooks/run").write_text("exec x")
    for name, data in {
        **REQUIRED_FILES,
        "RELOCATABLE": b"yes",
        "PATH": f"{PREFIX}/bin".encode(),
    }.items():
        (release / name).write_bytes(data)
    assert read(release).path == (f"{PREFIX}/bin",)
    assert read(release, Root(tmp_path)).path == (f"{tmp_path}/pkgs/{WEB}/bin",)
    assert read(release).is_service


def test_release_removed_during_a_read_never_gives_partial_metadata(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Readers take no lock, so a concurrent removal must appear as a missing IDENT."""
    release, gone = tmp_path / "r", tmp_path / "gone"
    release.mkdir()
    for name, data in {
        **REQUIRED_FILES,
        "DEPS": f"{LIB}\n".encode(),
        "TDEPS": f"{LIB}\n".encode(),
        "SVC_USER": b"web\n",
    }.items():
        (release / name).write_bytes(data)
    expected = read(release)
    reads = len(INDEXED)
    # Remove the release just before the first file is read, then before the second, and so on.
    for removed_before in range(reads):
        count = iter(range(reads))

        def read_with_removal(
            path: Path,
            limit: int = limits.METAFILE_MAX,
            *,
            removal_index: int = removed_before,
            count: Iterator[int] = count,
        ) -> bytes | None:
            if next(count) == removal_index:
                release.rename(gone)
            return read_bounded(path, limit)

        monkeypatch.setattr("hart.metafiles.read_bounded", read_with_removal)
        with pytest.raises(FormatError, match="no metafile IDENT"):
            read(release)
        gone.rename(release)
    monkeypatch.undo()
    assert read(release) == expected


def test_missing_oversized_or_non_regular_metafile_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(NotFoundError):
        read(tmp_path / "nowhere")
    (tmp_path / "IDENT").write_bytes(bytes(limits.METAFILE_MAX + 1))
    with pytest.raises(LimitError):
        read(tmp_path)
    (tmp_path / "IDENT").unlink()
    (tmp_path / "IDENT").symlink_to("/etc/hostname")
    with pytest.raises(FormatError, match="is a link"):
        read(tmp_path)
    (tmp_path / "IDENT").unlink()
    (tmp_path / "IDENT").mkdir()
    open_fds = list_entry_names(Path("/proc/self/fd"))
    with pytest.raises(FormatError, match="is a directory"):
        read(tmp_path)
    assert list_entry_names(Path("/proc/self/fd")) == open_fds  # No descriptor was leaked.
