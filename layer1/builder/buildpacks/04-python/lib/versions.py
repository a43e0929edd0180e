"""Selects the Python version for a project. Usage: versions.py REQUESTED AVAILABLE..., the preferred one first.

Prints one of the available minor versions (3.13), or nothing if none matches. REQUESTED is the constraint from
pyproject.toml, Pipfile, runtime.txt or .python-version.
"""

import re
import sys

# Patch versions are not distinguished: each minor version counts as its newest release.
NEWEST = 99


def fits(requested: str, version: tuple[int, ...]) -> bool:
    """Whether all conditions of one of the `||` alternatives hold."""
    return any(
        all(holds(condition, version) for condition in re.findall(r"[<>=!~^]*\s*[^\s,<>=!~^]+", alternative))
        for alternative in requested.split("||")
    )


def holds(condition: str, version: tuple[int, ...]) -> bool:
    match = re.fullmatch(r"([<>=!~^]*)\s*(?:c?python-?)?([\d.]*)(?:\*|(?<=\d)[a-z]+\d*)?", condition)
    if not match:
        return False
    sign, requested = match[1], tuple(int(part) for part in match[2].split(".") if part)
    minor = requested[:2]
    same = version[: len(minor)] == minor
    match sign:
        case "" | "=" | "==" | "===":
            return same
        case "!=":
            return len(requested) > 2 or not same
        case ">=" | ">":
            return version >= requested
        case "<=":
            return version[: len(minor)] <= minor
        case "<":
            return version < requested
        case "^":
            return version >= requested and version[0] == requested[0]
        case "~" | "~=":
            # `~=3.11` allows every later 3, `~=3.11.2` every later 3.11; Poetry's `~3.11` stays at 3.11.
            kept = requested[:-1] if sign == "~=" else minor
            return version >= requested and version[: len(kept)] == kept
    return False


def main() -> None:
    requested, *available = sys.argv[1:]
    for name in available:
        if fits(requested.strip() or "*", (*map(int, name.split(".")), NEWEST)):
            print(name)
            return


if __name__ == "__main__":
    main()
