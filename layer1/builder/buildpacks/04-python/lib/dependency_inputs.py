"""Finds what the installation of a Python project's dependencies reads. Run it in the app's directory.

Every line, setting and source must match a list of what is known to read no other file. Anything else prevents reuse.

Usage: dependency_inputs.py inputs SOURCE TOP    prints why the result must not be reused (or an empty line), then files
       dependency_inputs.py installed FILE…      prints a local package in .venv that is not among these files
       dependency_inputs.py pinned FILE          succeeds if the requirements pin every package in .venv
"""

import codecs
import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import tomllib

Table = dict[str, Any]

# The grammar of a line in a requirements file.
FILE = r"[\w./+-]+"
URL = r"https?://[^\s\\]+"
REPOSITORY = r"(?:git\+)?(?:https?|ssh|git)://[^\s\\]+"
NAME = r"[A-Za-z0-9][\w.-]*"
EXTRAS = r"\s*(?:\[[\w\s.,-]*\])?\s*"
VERSIONS = r"\(?(?:\s*(?:===?|[<>!~]=|[<>])\s*[\w.*+!-]+\s*,?)*\)?"
MARKER = r"""(?:\s*;(?:[\w\s.()<>=!~]|"[^"]*"|'[^']*')+)?"""
HASHES = r"(?P<hashes>(?:\s*--hash[ =]\w+:\w+)*)"
FLAGS = r"(?:(?:--pre|--no-index|--prefer-binary|--require-hashes)(?:\s+|$))*"
REGISTRY_PACKAGE = re.compile(rf"(?P<name>{NAME}){EXTRAS}{VERSIONS}{MARKER}{HASHES}")
DIRECT_PACKAGE = re.compile(rf"(?:(?:-e|--editable)[\s=]*)?(?:{NAME}{EXTRAS}@\s*)?(?P<location>[^\s;-][^\s;]*){MARKER}{HASHES}")
INCLUDE = re.compile(rf"{FLAGS}(?:-r|-c|--requirement|--constraint)[\s=]*({FILE})")
OPTIONS = re.compile(
    rf"{FLAGS}(?:(?:-f|-i|--find-links|--index-url|--extra-index-url)[\s=]*{URL}|--(?:no-binary|only-binary|trusted-host)[\s=]+[\w.,:-]+)?"
)
ARCHIVE = re.compile(r"\.(whl|zip|tar|tgz|tbz2?|txz|tlz|gz|bz2|xz|lz|lzma|zst)$", re.IGNORECASE)
COMMIT = r"[0-9a-f]{40}"

# Settings are named TOOL-KEY-SUBKEY, whether they are in a file or in a variable. The first kind can have any value.
PLAIN_SETTINGS = re.compile(
    r".*-(username|password|token|timeout|retries)"
    r"|(pip|uv|pdm)-(cert|client-cert|trusted-host|insecure-host|allow-insecure-host|native-tls|system-certs|proxy|keyring-provider"
    r"|(no-)?cache(-dir)?|no-progress|progress-bar|no-color|quiet|verbose|pre|prefer-binary|require-hashes|compile-bytecode"
    r"|(no|only)-(binary|build)(-package)?|disable-pip-version-check|root-user-action|break-system-packages|no-input|check-update)"
    r"|uv-(package|managed|link-mode|index-strategy|project-environment|python(-downloads|-preference|-install-mirror)?|no-sync"
    r"|frozen|locked|no-dev|concurrent-.*|required-version|(required-)?environments|conflicts-.*|default-groups|dev-dependencies"
    r"|dependency-groups-.*|dependency-metadata-.*|workspace-(members|exclude)|build-backend-.*|cache-keys.*|exclude-newer.*|prerelease"
    r"|resolution|fork-strategy|add-bounds|publish-url|trusted-publishing|index-(name|explicit|default|format|authenticate|publish-url))"
    r"|poetry-(name|version|description|authors|maintainers|license|readme|homepage|repository|documentation|keywords|classifiers"
    r"|package-mode|requires-poetry|(packages|include|exclude|urls|scripts|plugins|extras|build|group|(dev-)?dependencies)(-.*)?"
    r"|source-(name|priority|default|secondary)|http-basic-.*|pypi-token-.*|certificates-.*|keyring-enabled|no-interaction|cache-dir|home"
    r"|installer-(parallel|max-workers|no-binary|only-binary|re-resolve)|virtualenvs-(create|in-project|prompt|prefer-active-python))"
    r"|pipenv-(venv-in-project|yes|nospin|quiet|verbosity|ignore-virtualenvs|dont-load-env|allow-prereleases|sort-pipfile"
    r"|source-(name|verify-ssl))"
    r"|pdm-(distribution|package-type|(build|version|dev-dependencies|resolution|strategy)(-.*)?|scripts-(?!(pre|post)-).*"
    r"|source-(name|type|verify-ssl|(in|ex)clude-packages)|use-uv|python-use-venv|venv-(in-project|with-pip))"
)
URL_SETTINGS = re.compile(r".*-(url|index|find-links|pypi-mirror)")
REQUIREMENT_SETTINGS = re.compile(r"uv-(constraint|override|exclude|build-constraint)-dependencies")
REQUIREMENT_FILE_SETTINGS = re.compile(r"(uv|pip)-((build-)?constraint|override|exclude)")
TOOL_VARIABLE = re.compile(r"(UV|PIP|PIPENV|POETRY|PDM)_\w+")
# Only an earlier step of the build can have written the files in the home directory.
UNREAD_SETTINGS = (
    *("~/.config/uv", "~/.config/pypoetry/config.toml", "~/.config/pdm/config.toml", "~/.config/pip", "~/.pip"),
    *(".poetry", ".pdm-plugins"),
)
# Keys of a package, in any manifest or lock file, that do not say where it is from.
PACKAGE_KEYS = re.compile(
    r"name|versions?|markers?|extras|index|source|groups|optional|python|platform|allow-prereleases|hashes|summary|requires.python"
    r"|dependencies|sys_platform|os_name|platform_\w+|python_\w*version|subdirectory|editable|ref|revision|files|attestation-identities"
)


class NotReusableError(Exception):
    """The reason why the result of an install may depend on more than its known inputs."""


def read(path: Path) -> str:
    data = path.read_bytes()
    return data.decode("utf-16" if data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig")


def expand(text: str) -> str:
    """The builder adds all variables to the key, except for the commit."""
    return re.sub(r"\$\{(?!SOURCE_VERSION)([A-Z0-9_]+)\}", lambda match: os.environ.get(match[1], match[0]), text)


def is_remote(location: object) -> bool:
    return isinstance(location, str) and bool(re.fullmatch(rf"{REPOSITORY}|(git\+)?git@[\w.-]+:\S+", expand(location)))


def flatten(name: str, value: object) -> Iterator[tuple[str, object]]:
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from flatten(f"{name}-{key}", inner)
    elif isinstance(value, list):
        for inner in value:
            yield from flatten(name, inner)
    else:
        yield re.sub(r"[_.]", "-", name.lower()), value


class Inputs:
    """Collects files while it checks their contents."""

    def __init__(self, top: Path) -> None:
        self.files: list[Path] = []
        depth = len(Path.cwd().relative_to(top.resolve()).parts)
        self.directories = [Path(*[".."] * count) for count in range(depth + 1)]

    def load(self, path: Path) -> Table:
        self.files.append(path)
        return tomllib.loads(read(path)) if path.exists() else {}

    def lines(self, path: Path) -> Iterator[str]:
        """The logical lines of a requirements file and of those that it includes."""
        # Includes are relative to the link, not to its target.
        if any(path.name == file.name and path.parent.samefile(file.parent) for file in self.files):
            return
        self.files.append(path)
        # A backslash does not continue a comment, and installers disagree about one inside a word.
        text = re.sub(r"(?m)(^|[ \t])#.*", "", re.sub(r"\r\n?", "\n", read(path)))
        for raw in re.sub(r"(?<=[ \t])\\\n|\\\n(?=[ \t])", " ", text).split("\n"):
            line = expand(raw.strip())
            if include := INCLUDE.fullmatch(line):
                yield from self.lines(path.parent / include[1])
            elif line:
                yield line

    def check_requirement(self, line: str, origin: object) -> None:
        package = REGISTRY_PACKAGE.fullmatch(line)
        if OPTIONS.fullmatch(line) or (package and not ARCHIVE.search(package["name"])):
            return
        direct = DIRECT_PACKAGE.fullmatch(line)
        if not direct:
            # The rest of the line may have credentials.
            options = re.findall(r"(?<!\S)--?[a-z][a-z-]*", line)
            raise NotReusableError(f"{origin} has {' '.join(options) or 'a line'} that may refer to other files")
        location = direct["location"]
        if re.fullmatch(rf"{FILE}\.whl", location) and Path(location).is_file():
            self.files.append(Path(location))
        elif not is_remote(location):
            raise NotReusableError(f"{origin} has a local package")
        elif not (direct["hashes"] or re.fullmatch(rf"git\+[^#]+@{COMMIT}(#.*)?|{URL}#sha256=.+", location)):
            raise NotReusableError(f"{origin} has a URL without a commit or a hash")

    def check_requirements(self, path: Path) -> None:
        for line in self.lines(path):
            self.check_requirement(line, path)

    def check_settings(self, tool: str, settings: object, origin: object) -> None:
        for name, value in flatten(tool, settings):
            words = str(value).split()
            if REQUIREMENT_SETTINGS.fullmatch(name):
                self.check_requirement(str(value), origin)
            elif REQUIREMENT_FILE_SETTINGS.fullmatch(name):
                for word in words:
                    self.check_requirements(Path(word))
            elif not PLAIN_SETTINGS.fullmatch(name):
                # An index can be written as NAME=URL, and uv separates links by commas.
                urls = [re.sub(r"^[\w-]+=", "", url) for word in words for url in word.split(",")]
                if not (URL_SETTINGS.fullmatch(name) and all(map(is_remote, urls))):
                    key = name.partition("-")[2]
                    raise NotReusableError(f"{origin} sets {key}, which may refer to other files")

    def check_variables(self, variables: dict[str, str]) -> None:
        for name in filter(TOOL_VARIABLE.fullmatch, sorted(variables)):
            self.check_settings(name, variables[name], name)

    def check_uv_settings(self, path: Path, is_locked: bool) -> None:
        settings = dict(self.load(path).get("tool", {}).get("uv", {}))
        sources = settings.pop("sources", {})
        self.check_settings("uv", settings, path)
        if not is_locked and not all(name.endswith(("-index", "-marker", "-extra", "-group")) for name, _ in flatten("", sources)):
            raise NotReusableError(f"{path} has a local package, a repository or a URL, and there is no lock file")

    def check_tool(self, tool: str, settings_file: str) -> None:
        self.check_settings(tool, self.load(Path("pyproject.toml")).get("tool", {}).get(tool, {}), "pyproject.toml")
        self.check_settings(tool, self.load(Path(settings_file)), settings_file)

    def check_project(self) -> None:
        document = self.load(Path("pyproject.toml"))
        project = document.get("project")
        poetry = document.get("tool", {}).get("poetry")
        if project is None or {"dependencies", "optional-dependencies"} & set(project.get("dynamic", [])):
            backend = document.get("build-system", {}).get("build-backend", "")
            if poetry is None or "build" in poetry or not backend.startswith("poetry."):
                raise NotReusableError("the project's build system computes its dependencies")
        for constraints in (poetry or {}).get("dependencies", {}).values():
            for constraint in constraints if isinstance(constraints, list) else [constraints]:
                check_package(constraint, "pyproject.toml")
        project = project or {}
        own_extra = re.compile(rf"{re.escape(normalize(project.get('name', '')))}\s*\[")
        lines = project.get("dependencies", [])
        if any(own_extra.match(normalize(line)) for line in lines):
            lines = [*lines, *(line for extra in project.get("optional-dependencies", {}).values() for line in extra)]
        for line in lines:
            self.check_requirement(line.strip(), "pyproject.toml")
        for directory in self.directories:
            self.check_uv_settings(directory / "pyproject.toml", is_locked=False)

    def check_uv_lock(self) -> None:
        for directory in self.directories:
            self.check_uv_settings(directory / "pyproject.toml", is_locked=True)
            self.check_settings("uv", self.load(directory / "uv.toml"), "uv.toml")
            for package in self.load(directory / "uv.lock").get("package", []):
                # Local packages are installed in every build, but uv reads the manifests of a workspace's members.
                if package["source"].keys() <= {"editable", "directory", "virtual", "path"}:
                    self.files += [directory / path / "pyproject.toml" for path in package["source"].values()]
                else:
                    check_package(package["source"], "uv.lock", ("registry", "git", "url"))

    def check_poetry_lock(self) -> None:
        self.check_tool("poetry", "poetry.toml")
        for package in self.load(Path("poetry.lock")).get("package", []):
            source = package.get("source")
            if source and not (source.get("type") in ("legacy", "git", "url") and is_remote(source.get("url"))):
                raise changing_package("poetry.lock")

    def check_pdm_lock(self) -> None:
        self.check_tool("pdm", "pdm.toml")
        for package in self.load(Path("pdm.lock")).get("package", []):
            check_package(package, "pdm.lock", ("git", "url"))

    def check_pylock(self) -> None:
        for package in self.load(Path("pylock.toml")).get("packages", []):
            files = [*package.pop("wheels", []), *(package.pop(key) for key in ("sdist", "archive", "vcs") if key in package)]
            check_package(package, "pylock.toml")
            if not all(is_remote(file.get("url")) and "path" not in file for file in files):
                raise changing_package("pylock.toml")

    def check_pipenv(self, is_locked: bool) -> None:
        self.files.append(Path(".env"))
        if Path(".env").is_file():
            self.check_variables(dict(re.findall(r"""(\w+)[ \t]*=[ \t]*["']?([^"'\r\n]*)""", read(Path(".env")))))
        pipfile = self.load(Path("Pipfile"))
        if is_locked:
            self.files.append(Path("Pipfile.lock"))
            lock = json.loads(read(Path("Pipfile.lock")))
            self.check_settings("pipenv-source", lock.get("_meta", {}).get("sources", []), "Pipfile.lock")
            for package in lock.get("default", {}).values():
                check_package(package, "Pipfile.lock", ("git",))
            return
        self.check_settings("pipenv-source", pipfile.pop("source", []), "Pipfile")
        self.check_settings("pipenv", pipfile.pop("pipenv", {}), "Pipfile")
        for category in pipfile.keys() - {"requires", "scripts"}:
            for package in pipfile[category].values():
                check_package(package, "Pipfile")


def changing_package(origin: str) -> NotReusableError:
    return NotReusableError(f"{origin} has a package or index whose contents can change")


def check_package(package: str | Table, origin: str, url_keys: tuple[str, ...] = ()) -> None:
    """Accepts a range of versions, or a table whose only locations are URLs in `url_keys`."""
    if isinstance(package, str):
        is_known = bool(re.fullmatch(r"(?!\.)[\w\s.,*+!<>=~^|-]*", package)) and not ARCHIVE.search(package)
    else:
        is_known = all(is_remote(value) if key in url_keys else PACKAGE_KEYS.fullmatch(key) for key, value in package.items())
    if not is_known:
        raise changing_package(origin)


def input_files(source: str, top: Path) -> list[Path]:
    for name in ("bin/pre_compile", *UNREAD_SETTINGS):
        if Path(name).expanduser().exists():
            raise NotReusableError(f"{name} may change the result")
    inputs = Inputs(top)
    match source:
        case "requirements.txt":
            inputs.check_requirements(Path(source))
        case "pyproject.toml":
            inputs.check_project()
        case "uv.lock":
            inputs.check_uv_lock()
        case "poetry.lock":
            inputs.check_poetry_lock()
        case "pdm.lock":
            inputs.check_pdm_lock()
        case "pylock.toml":
            inputs.check_pylock()
        case "Pipfile.lock" | "Pipfile":
            inputs.check_pipenv(is_locked=source == "Pipfile.lock")
        case "none declared":
            pass
        case _:
            raise NotReusableError(f"{source} computes the dependencies")
    inputs.check_variables(dict(os.environ))
    return inputs.files


def normalize(name: str) -> str:
    return re.sub(r"[-_.]+", "_", name).lower()


def installed_packages() -> Iterator[tuple[str, str, Table]]:
    """The name and version of each package in .venv, and its origin unless that is an index."""
    for directory in sorted(Path(".venv/lib").glob("python*/site-packages/*.dist-info")):
        name, _, version = directory.stem.rpartition("-")
        origin = directory / "direct_url.json"
        yield name, version, json.loads(origin.read_bytes()) if origin.exists() else {}


def unknown_local_package(files: list[str]) -> str:
    """A package from a file or URL can itself depend on a local one."""
    known = {Path(file).resolve() for file in files}
    for name, _, origin in installed_packages():
        url = origin.get("url", "")
        if url.startswith("file://") and Path(unquote(url.removeprefix("file://"))).resolve() not in known:
            return name
    return ""


def is_pinned(path: Path) -> bool:
    exact = (re.match(rf"({NAME}){EXTRAS}===?\s*([^\s;,]+)", line) for line in Inputs(Path()).lines(path))
    pins = {(normalize(match[1]), match[2]) for match in exact if match}
    for name, version, origin in installed_packages():
        if "vcs_info" in origin:
            if not re.fullmatch(COMMIT, origin["vcs_info"].get("requested_revision", "")):
                return False
        # An environment starts with these, and other URLs have been checked already.
        elif name not in ("pip", "setuptools", "wheel") and not origin and (normalize(name), version) not in pins:
            return False
    return True


def main(command: str, *arguments: str) -> None:
    if command == "pinned":
        sys.exit(not is_pinned(Path(arguments[0])))
    if command == "installed":
        print(unknown_local_package(list(arguments)))
        return
    try:
        print("", *input_files(arguments[0], Path(arguments[1])), sep="\n")
    except NotReusableError as reason:
        print(ascii(str(reason))[1:-1])
    except (OSError, ValueError, AttributeError, TypeError, KeyError):
        # The package manager reports what is wrong.
        print(f"{arguments[0]} or a file that it names is missing or invalid")


if __name__ == "__main__":
    main(*sys.argv[1:])
