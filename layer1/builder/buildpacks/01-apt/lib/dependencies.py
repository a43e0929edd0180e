"""Prints the production dependencies of the app in the current directory, as lines of `ECOSYSTEM:NAME VERSION`.

Lock files add the indirect ones. A file that cannot be parsed adds nothing: the language's buildpack reports it.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

import tomllib

# The version or range of each package, if it is known.
Packages = dict[str, str]
Graph = dict[str, list[str]]


def read(name: str | Path) -> str:
    try:
        return Path(name).read_text(encoding="utf-8-sig", errors="replace")
    except OSError:
        return ""


def closure(roots: Iterable[str], graph: Graph) -> Packages:
    found: Packages = {}
    pending = list(roots)
    while pending:
        name = pending.pop()
        if name not in found:
            found[name] = ""
            pending += graph.get(name, [])
    return found


def is_development_group(options: str) -> bool:
    names = set(re.findall(r"\w+", re.sub(r"%[iw]|\w+:\s.*", "", options)))
    return bool(names) and names <= {"development", "test"}


def production_gems() -> Iterator[str]:
    # For each open block, whether it is a development group.
    blocks: list[bool] = []
    for line in read("Gemfile").splitlines():
        line = line.partition("#")[0].strip()
        if gem := re.match(r"""gem[ (]+["']([^"']+)""", line):
            groups = re.search(r"groups?(?::| *=>) *((?:%[iw])?\[.*?\]|[^,]+)", line)
            if not any(blocks) and not (groups and is_development_group(groups[1])):
                yield gem[1]
        elif group := re.match(r"group\b(.*)\bdo$", line):
            blocks.append(is_development_group(group[1]))
        elif re.search(r"\bdo( *\|.*\|)?$|^(if|unless|case|begin|def)\b", line):
            blocks.append(False)
        elif line == "end" and blocks:
            blocks.pop()


def ruby() -> Packages:
    specs = re.findall(r"^ {4}(\S+) .*\n((?: {6}.*\n)*)", read("Gemfile.lock"), re.MULTILINE)
    graph = {name: re.findall(r"^ +(\S+)", lines, re.MULTILINE) for name, lines in specs}
    return closure(production_gems(), graph)


def normalize(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def requirement_names(lines: Iterable[str]) -> Iterator[str]:
    """Yields each requirement's name, and `NAME[EXTRA]` for its extras."""
    for line in lines:
        if found := re.match(r"\s*([A-Za-z0-9][\w.-]*)\s*(?:\[(.*?)\])?", line):
            name = normalize(found[1])
            yield name
            yield from (f"{name}[{extra}]" for extra in re.findall(r"[\w.-]+", found[2] or ""))


def requirements(path: Path, depth: int = 0) -> Iterator[str]:
    for line in read(path).splitlines():
        included = re.match(r"\s*(?:--[a-z-]+\s+)*(?:-r|--requirement)[ =]*(\S+)", line)
        if included and depth < 5:
            yield from requirements(path.parent / included[1], depth + 1)
        else:
            yield line


def uv_graph(packages: list[dict[str, Any]]) -> Graph:
    def names(dependencies: list[dict[str, Any]]) -> list[str]:
        extras = [f"{entry['name']}[{extra}]" for entry in dependencies for extra in entry.get("extra", [])]
        return [entry["name"] for entry in dependencies] + extras

    graph: Graph = {}
    for package in packages:
        graph.setdefault(package["name"], []).extend(names(package.get("dependencies", [])))
        for extra, dependencies in package.get("optional-dependencies", {}).items():
            graph[f"{package['name']}[{extra}]"] = names(dependencies)
    return graph


def project_requirements() -> list[str]:
    project = tomllib.loads(read("pyproject.toml"))
    poetry = project.get("tool", {}).get("poetry", {}).get("dependencies", {})
    return [*project.get("project", {}).get("dependencies", []), *poetry]


def python() -> Packages:
    """Follows the Python buildpack's order of precedence."""

    def locked(name: str) -> list[dict[str, Any]]:
        return list(tomllib.loads(read(name)).get("package", []))

    graph: Graph = {}
    if Path("uv.lock").is_file():
        roots = project_requirements()
        graph = uv_graph(locked("uv.lock"))
    elif Path("poetry.lock").is_file():
        roots = project_requirements()
        graph = {entry["name"]: list(map(normalize, entry.get("dependencies", {}))) for entry in locked("poetry.lock")}
    elif Path("Pipfile.lock").is_file():
        roots = list(json.loads(read("Pipfile.lock")).get("default", {}))
    elif Path("requirements.txt").is_file():
        roots = list(requirements(Path("requirements.txt")))
    else:
        roots = project_requirements() + list(tomllib.loads(read("Pipfile")).get("packages", {}))
        roots += [entry["name"] for entry in tomllib.loads(read("pylock.toml")).get("packages", [])]
        graph = {entry["name"]: list(requirement_names(entry.get("dependencies", []))) for entry in locked("pdm.lock")}
    return closure(requirement_names(roots), graph)


def node() -> Packages:
    found: Packages = dict(json.loads(read("package.json") or "{}").get("dependencies", {}))
    for path, entry in json.loads(read("package-lock.json") or "{}").get("packages", {}).items():
        if not any(entry.get(flag) for flag in ("dev", "devOptional", "optional")):
            found[path.rpartition("node_modules/")[2]] = entry.get("version", "")
    return found


def main() -> None:
    readers: dict[str, Callable[[], Packages]] = {"gem": ruby, "pypi": python, "npm": node}
    for ecosystem, reader in readers.items():
        try:
            packages = reader()
        except (ValueError, TypeError, AttributeError, KeyError):
            continue
        for name, version in sorted(packages.items()):
            print(f"{ecosystem}:{name} {version}")


if __name__ == "__main__":
    main()
