"""Finds what the installation of a Python project's dependencies reads. Run it in the app's directory.

Usage: dependency_inputs.py inputs SOURCE ROOT    prints why the result must not be reused (or an empty line), then files
       dependency_inputs.py pinned FILE           succeeds if the requirements pin every package in .venv
"""

import json
import os
import re
import sys
from pathlib import Path

import tomllib

INCLUDE = re.compile(r"(?:-r|-c|--requirement|--constraint)[\s=]*(.+)")
LOCATION = re.compile(r"(?:-e|-f|-i|--editable|--find-links|--index-url|--extra-index-url)[\s=]*(\S+)")
ARCHIVE = re.compile(r"\.(whl|zip|tar|tgz|tbz|txz|gz|bz2|xz|zst)$")
IMMUTABLE = re.compile(r"@[0-9a-f]{40}\b|#sha256=|--hash[ =]")
# Local packages and indexes in each kind of file, and branches if there is no lock. uv's own are installed separately.
CHANGING = {
    "uv.lock": r'registry = "(?!https?:)',
    "poetry.lock": r'^type = "(directory|file)"|^url = "(?!https?:|ssh:|git)',
    "Pipfile.lock": r'"(path|file)":|"url": *"(?!https?:|\$)',
    "Pipfile": r"\b(path|file|git|hg|svn|bzr) *=|file:/|\w\+\w+://",
    "pdm.lock": r"^path = |file:/",
    "pylock.toml": r"\bpath *=|file:/",
}
SETTINGS = {
    "uv.lock": ["pyproject.toml", "uv.toml", "~/.config/uv/uv.toml"],
    "poetry.lock": ["pyproject.toml", "poetry.toml", "~/.config/pypoetry/config.toml"],
    "Pipfile.lock": ["Pipfile", ".env"],
    "Pipfile": [".env", "~/.config/pip/pip.conf", "~/.pip/pip.conf"],
    "pdm.lock": ["pyproject.toml", "pdm.toml", "~/.config/pdm/config.toml"],
}
# Variables whose values are lists of files or directories.
VARIABLES = re.compile(
    r"(UV|PIP|PIPENV|PDM)_((BUILD_)?CONSTRAINT|OVERRIDE|EXCLUDE|FIND_LINKS|CONFIG_FILE|PIPFILE|LOCKFILE|PROJECT"
    r"|(DEFAULT_|EXTRA_)?INDEX(_URL)?)"
)


class NotReusableError(Exception):
    pass


def read(path: Path) -> str:
    return path.read_text(encoding="utf-8-sig", errors="replace")


def requirements(path: Path, files: list[Path]) -> list[str]:
    """The lines of a requirements file and of those that it includes, which are added to `files`."""
    if any(path.resolve() == file.resolve() for file in files):
        return []
    files.append(path)
    lines = []
    for raw in read(path).replace("\\\n", " ").splitlines():
        line = re.sub(r"(^|\s)#.*", "", raw).strip()
        line = re.sub(r"\$\{(\w+)\}", lambda match: os.environ.get(match[1], match[0]), line)
        if include := INCLUDE.fullmatch(line):
            if "://" in include[1]:
                raise NotReusableError(f"{path} includes a URL")
            lines += requirements(path.parent / include[1].strip("\"'"), files)
        elif line:
            lines.append(line)
    return lines


def check_requirement(line: str, source: str, files: list[Path]) -> None:
    option = LOCATION.match(line)
    if line.startswith("-") and not option:
        return
    location = re.sub(r"^[\w.-]+\s*(\[.*?\])?\s*@\s*", "", option[1] if option else line).split(";")[0].split(" --")[0].strip()
    if re.match(r"(?!(git\+)?file:)[\w+]+://", location):
        is_index = option and not line.startswith(("-e", "--editable"))
        if not is_index and not IMMUTABLE.search(line):
            raise NotReusableError(f"{source} has a URL without a commit or a hash")
    elif location.endswith(".whl") and Path(location).is_file():
        files.append(Path(location))
    elif option or "@" in line or "/" in location or location.startswith(".") or ARCHIVE.search(location):
        raise NotReusableError(f"{source} has a local package or index")


def check_project(files: list[Path]) -> None:
    document = tomllib.loads(read(Path("pyproject.toml")))
    project = document.get("project")
    tools = document.get("tool", {})
    if "poetry" not in tools and (project is None or "dependencies" in project.get("dynamic", [])):
        raise NotReusableError("the project's build system computes its dependencies")
    for line in (project or {}).get("dependencies", []):
        check_requirement(line, "pyproject.toml", files)
    sources = json.dumps([tools.get("uv", {}).get("sources"), tools.get("poetry", {}).get("dependencies")])
    if re.search(r'"(path|file|workspace|git|url)":', sources) or re.search(r'"url": "(?!https?:)', json.dumps(tools.get("uv"))):
        raise NotReusableError("pyproject.toml has a local package, a repository or a URL, and there is no lock file")


def check_variables(files: list[Path]) -> None:
    for name in filter(VARIABLES.fullmatch, sorted(os.environ)):
        for word in re.split(r"[\s,]+", os.environ[name]):
            if name.endswith(("CONSTRAINT", "OVERRIDE", "EXCLUDE")) and Path(word).is_file():
                for line in requirements(Path(word), files):
                    check_requirement(line, name, files)
            elif word and not (re.search("INDEX|LINKS", name) and re.search("https?://", word)):
                raise NotReusableError(f"{name} is set")


def inputs(source: str, root: Path) -> list[Path]:
    """`root` is the directory of the lock file."""
    if Path("bin/pre_compile").exists():
        raise NotReusableError("bin/pre_compile may change the result")
    files: list[Path] = []
    if source == "setup.py":
        raise NotReusableError("setup.py computes the dependencies")
    elif source == "requirements.txt":
        for line in requirements(Path(source), files):
            check_requirement(line, source, files)
    elif source == "pyproject.toml":
        files.append(Path(source))
        check_project(files)
    elif source in CHANGING:
        files.append(root / source)
        if re.search(CHANGING[source], read(root / source), re.MULTILINE):
            raise NotReusableError(f"{source} has a package or index whose contents can change")
    if source == "poetry.lock" and "requires-plugins" in read(Path("pyproject.toml")):
        raise NotReusableError("Poetry's plugins may change the result")
    check_variables(files)
    return files + [directory / os.path.expanduser(name) for name in SETTINGS.get(source, []) for directory in (Path(), root)]


def normalize(name: str) -> str:
    return re.sub(r"[-_.]+", "_", name).lower()


def is_pinned(path: Path) -> bool:
    exact = (re.match(r"([\w.-]+)\s*(?:\[.*?\])?\s*===?\s*([^\s;,]+)", line) for line in requirements(path, []))
    pins = {(normalize(match[1]), match[2]) for match in exact if match}
    for directory in Path(".venv/lib").glob("python*/site-packages/*.dist-info"):
        name, _, version = directory.stem.rpartition("-")
        # An environment starts with these, and URLs have been checked already.
        is_exempt = name in ("pip", "setuptools", "wheel") or (directory / "direct_url.json").exists()
        if not is_exempt and (normalize(name), version) not in pins:
            return False
    return True


if __name__ == "__main__":
    if sys.argv[1] == "pinned":
        sys.exit(not is_pinned(Path(sys.argv[2])))
    try:
        print("", *inputs(sys.argv[2], Path(sys.argv[3])), sep="\n")
    except NotReusableError as reason:
        print(reason)
    except (OSError, ValueError, AttributeError, TypeError):
        # The package manager reports what is wrong.
        print(f"{sys.argv[2]} or a file that it names is missing or invalid")
