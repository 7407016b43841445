"""The contents of the distributions, built as an installer would build them."""

from __future__ import annotations

import pkgutil
import re
import runpy
import shutil
import subprocess
import sys
import tarfile
import tomllib
import zipfile
from email.message import Message
from email.parser import Parser
from pathlib import Path

import attrs
import pytest

import trio_gossip
from tests.lowest import lowest_constraints, requirements_of
from tests.project.files import ROOT, project_files
from trio_gossip._util.version import VERSION

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())

# Call the PEP 517 hooks as a build front end does, but with the installed hatchling, because an
# isolated build would have to download it.
BUILD = "import sys; from hatchling import build; print(getattr(build, sys.argv[1])(sys.argv[2]))"


def build(what: str, source: Path, into: Path) -> Path:
    done = subprocess.run(
        [sys.executable, "-c", BUILD, f"build_{what}", str(into)],
        cwd=source,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return into / done.stdout.split()[-1]


@attrs.frozen
class Built:
    sdist: Path
    wheel: Path
    unpacked: Path


@pytest.fixture(scope="module")
def built(tmp_path_factory: pytest.TempPathFactory) -> Built:
    """Build a source archive of this tree, and then a wheel from that archive alone."""
    folder = tmp_path_factory.mktemp("built")
    tree = folder / "tree"
    for path in project_files():
        copy = tree / path.relative_to(ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, copy)
    sdist = build("sdist", tree, folder)
    with tarfile.open(sdist) as archive:
        archive.extraction_filter = getattr(tarfile, "data_filter", None)  # new in Python 3.11.4
        archive.extractall(folder)
    unpacked = folder / sdist.name.removesuffix(".tar.gz")
    return Built(sdist, build("wheel", unpacked, folder), unpacked)


def names(built: Built) -> list[str]:
    with zipfile.ZipFile(built.wheel) as wheel:
        return wheel.namelist()


def metadata(built: Built) -> Message:
    with zipfile.ZipFile(built.wheel) as wheel:
        name = next(name for name in wheel.namelist() if name.endswith(".dist-info/METADATA"))
        return Parser().parsestr(wheel.read(name).decode())


@pytest.mark.long
def test_the_wheel_holds_two_packages_and_nothing_beside_them(built: Built):
    tops = {name.partition("/")[0] for name in names(built)}
    assert tops == {
        "trio_gossip",
        "trio_gossip_transports",
        f"trio_gossip-{VERSION}.dist-info",
    }


@pytest.mark.long
def test_both_packages_ship_a_py_typed_marker(built: Built):
    assert {"trio_gossip/py.typed", "trio_gossip_transports/py.typed"} <= set(names(built))


@pytest.mark.long
def test_the_wheel_holds_every_module_and_no_test_or_cache(built: Built):
    expected = {
        str(path.relative_to(root))
        for root, package in (
            (ROOT, "trio_gossip"),
            (ROOT / "transports", "trio_gossip_transports"),
        )
        for path in project_files(root / package, ".py")
    }
    code = {name for name in names(built) if ".dist-info/" not in name}
    inside = project_files(ROOT / "trio_gossip")
    data = {str(path.relative_to(ROOT)) for path in inside if path.parent.name == "static"}
    typed = {"trio_gossip/py.typed", "trio_gossip_transports/py.typed"}
    assert code - typed == expected | data


@pytest.mark.long
def test_the_pyinstaller_hook_collects_the_wheels_data_and_lazy_modules(built: Built):
    pytest.importorskip("PyInstaller")
    entry = PROJECT["project"]["entry-points"]["pyinstaller40"]["hook-dirs"]
    (folder,) = pkgutil.resolve_name(entry)()
    hook = runpy.run_path(f"{folder}/hook-trio_gossip.py")

    collected = {Path(target, Path(source).name).as_posix() for source, target in hook["datas"]}
    data = {name for name in names(built) if not name.endswith(".py") and ".dist-info/" not in name}
    assert data <= collected
    assert any(target.endswith(".dist-info") for _, target in hook["datas"])

    lazy = {f"trio_gossip.{name}" for name in trio_gossip._MODULES}
    assert {*lazy, "tzdata"} <= {*hook["hiddenimports"]}
    assert not any(re.match(r"\w+\.(cli|contrib|testing)\b", it) for it in hook["hiddenimports"])


@pytest.mark.long
def test_the_wheel_has_a_licence_expression_and_the_licence_file(built: Built):
    about = metadata(built)
    assert about["License-Expression"] == "MIT OR Apache-2.0"
    assert about["License-File"] == "LICENSE"
    assert any(name.endswith(".dist-info/licenses/LICENSE") for name in names(built))


def test_the_licence_file_holds_both_texts():
    text = (ROOT / "LICENSE").read_text()
    assert 'THE SOFTWARE IS PROVIDED "AS IS"' in text
    assert "END OF TERMS AND CONDITIONS" in text
    assert text.count("Apache License") > 1


@pytest.mark.long
def test_the_command_line_is_an_extra_and_has_its_script(built: Built):
    about = metadata(built)
    needs = about.get_all("Requires-Dist") or []
    assert any(need.startswith("click") and "extra == 'cli'" in need for need in needs)
    plain = {re.split(r"[<>=!~;\[ ]", need)[0] for need in needs if "extra ==" not in need}
    assert plain == {"trio", "attrs", "cbor2", "cronsim", "cryptography", "msgpack", "tzdata"}
    with zipfile.ZipFile(built.wheel) as wheel:
        name = next(name for name in wheel.namelist() if name.endswith("entry_points.txt"))
        entries = wheel.read(name).decode()
    assert "trio-gossip = trio_gossip.cli:main" in entries
    assert "[pytest11]\ntrio_gossip = trio_gossip.testing.plugin" in entries


@pytest.mark.long
def test_the_packages_can_be_imported_out_of_the_wheel(built: Built):
    code = (
        "import sys; sys.path.insert(0, sys.argv[1])\n"
        "import trio_gossip, trio_gossip_transports\n"
        "trio_gossip.open_cluster, trio_gossip_transports.open_socket_transport\n"
        "print(trio_gossip.__file__); print(trio_gossip_transports.__file__)\n"
    )
    done = subprocess.run(
        [sys.executable, "-I", "-W", "error", "-c", code, str(built.wheel)],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    assert all(line.startswith(str(built.wheel)) for line in done.stdout.split())


@pytest.mark.long
def test_the_sdist_contains_the_files_needed_for_tests_and_docs(built: Built):
    for name in ("Makefile", "constraints.txt", "README.md", "LICENSE", "CHANGELOG.md"):
        assert (built.unpacked / name).is_file(), name
    pages = [*project_files(ROOT / "docs", ".md"), *project_files(ROOT / "docs", ".rst")]
    for path in (*project_files(ROOT / "tests", ".py"), *pages):
        assert (built.unpacked / path.relative_to(ROOT)).is_file(), path
    assert (built.unpacked / "docs" / "conf.py").is_file()


def requirements() -> list[str]:
    project = PROJECT["project"]
    groups = [project["dependencies"], PROJECT["build-system"]["requires"]]
    groups += project["optional-dependencies"].values()
    groups += PROJECT["dependency-groups"].values()
    return [need for group in groups for need in group]


def test_every_dependency_has_a_lower_bound():
    for need in requirements():
        assert ">=" in need, f"{need} has no lower bound"


def pins() -> dict[str, str]:
    lines = (ROOT / "constraints.txt").read_text().splitlines()
    wanted = [line for line in lines if line and not line.startswith("#")]
    found = dict(line.split("==") for line in wanted)
    return {re.sub(r"[-_.]+", "-", name).lower(): version for name, version in found.items()}


@pytest.mark.long
def test_every_dependency_is_pinned_to_a_version_that_its_bound_allows():
    for need in requirements():
        name, bound = re.fullmatch(r"([\w.-]+)(?:\[\w+\])?>=([\d.]+).*", need).groups()
        version = pins()[re.sub(r"[-_.]+", "-", name).lower()]
        numbers = [[int(n) for n in re.findall(r"\d+", text)] for text in (version, bound)]
        assert numbers[0] >= numbers[1], f"{name} is pinned to {version}, below {bound}"


def test_the_lowest_constraints_take_the_highest_lower_bound_of_each_package():
    needs = ["trio>=0.9", "trio>=0.30", "coverage[toml]>=7.6", "click>=8.1,!=8.2.0,<9"]
    assert lowest_constraints(needs) == ["click==8.1", "coverage==7.6", "trio==0.30"]
    with pytest.raises(ValueError, match="lower bound of 'trio<1'"):
        lowest_constraints(["trio<1"])


def test_the_lowest_constraints_cover_the_package_its_extras_and_the_tests():
    names = {line.partition("==")[0] for line in lowest_constraints(requirements_of(PROJECT))}
    assert {"trio", "click", "hypothesis"} <= names


def test_the_makefile_tests_the_oldest_and_the_newest_python_of_the_classifiers():
    classifiers = "\n".join(PROJECT["project"]["classifiers"])
    minors = [int(minor) for minor in re.findall(r"Python :: 3\.(\d+)", classifiers)]
    makefile = (ROOT / "Makefile").read_text()
    assert f"OLDEST := $(PYTHONS)/python-3.{min(minors)}\n" in makefile
    assert f"NEWEST := $(PYTHONS)/python-3.{max(minors)}\n" in makefile


def test_the_constraints_file_has_no_urls_or_pip_options():
    text = (ROOT / "constraints.txt").read_text()
    assert "://" not in text
    assert not re.search(r"^\s*-", text, re.MULTILINE), "the file must not contain pip options"
    assert all(re.fullmatch(r"[\w.+!]+", version) for version in pins().values())


@pytest.mark.long
def test_the_wheel_and_the_makefile_require_the_same_python_version(built: Built):
    assert metadata(built)["Requires-Python"] == ">=3.11"
    assert "sys.version_info < (3, 11)" in (ROOT / "Makefile").read_text()
