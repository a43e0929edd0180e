"""Prints the dependencies in pyproject.toml that a lock file of uv does not satisfy. Usage: uv_lock.py LOCK_FILE"""

import re
import sys
from pathlib import Path

import tomllib


def normalize(name: str) -> str:
    return re.sub(r"[-_.]+", "-", name).lower()


def bounds(specifier: str) -> set[tuple[str, str]]:
    """The operators and release numbers, which do not depend on how uv respells a specifier."""
    found = re.findall(r"([<>=!~]+)\s*v?(\d+(?:\.\d+)*)", specifier)
    return {(operator, re.sub(r"\b0+(?=\d)|(\.0+)+$", "", release)) for operator, release in found}


def unlocked(lock_file: Path) -> list[str]:
    project = tomllib.loads(Path("pyproject.toml").read_text(encoding="utf-8-sig")).get("project", {})
    packages = tomllib.loads(lock_file.read_text(encoding="utf-8-sig")).get("package", [])
    own = [package for package in packages if package["name"] == normalize(project.get("name", ""))]
    if not own:
        return []
    locked = own[0].get("metadata", {}).get("requires-dist", [])
    missing = []
    for requirement in project.get("dependencies", []):
        text = requirement.partition(";")[0].strip()
        name = normalize(re.split(r"[^\w.-]", text)[0])
        extras = {normalize(extra) for group in re.findall(r"\[(.*?)\]", text) for extra in re.findall(r"[\w.-]+", group)}
        entries = [entry for entry in locked if entry["name"] == name and extras <= {*entry.get("extras", [])}]
        # An entry for a path or URL has no specifier.
        has_source = any(entry.keys() & {"directory", "editable", "git", "path", "url", "virtual"} for entry in entries)
        if not has_source and all(bounds(entry.get("specifier", "")) != bounds(text) for entry in entries):
            missing.append(text)
    return missing


if __name__ == "__main__":
    try:
        print(", ".join(unlocked(Path(sys.argv[1]))))
    except (OSError, ValueError):
        # uv reports missing and invalid files.
        pass
