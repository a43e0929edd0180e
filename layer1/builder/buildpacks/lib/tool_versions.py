"""Reads the files of mise and asdf. Usage: tool_versions.py 'NAME...' FILE...

Prints the version and the file, separated by a tab, of the first file that has one of the names.
"""

import re
import sys
from collections.abc import Mapping
from pathlib import Path

import tomllib


def read_tools(path: Path) -> Mapping[str, object]:
    text = path.read_text(encoding="utf-8-sig", errors="replace")
    if path.suffix != ".toml":
        lines = (line.partition("#")[0].split() for line in text.splitlines())
        return {words[0]: words[1:] for words in lines if words}
    try:
        tools = tomllib.loads(text).get("tools")
    except tomllib.TOMLDecodeError as error:
        print(f" !     Ignoring {path.name}, which is not valid: {error}", file=sys.stderr)
        return {}
    return tools if isinstance(tools, dict) else {}


def first_version(value: object) -> str:
    """Of several versions, the first is the one on PATH."""
    if isinstance(value, list):
        return first_version(value[0]) if value else ""
    if isinstance(value, dict):
        other = next((f"{key}:{value[key]}" for key in ("prefix", "ref", "path") if key in value), "")
        return first_version(value.get("version", other))
    return re.sub(r"^(prefix:|latest:)?(v(?=\d))?", "", str(value).strip())


def main() -> None:
    names = sys.argv[1].split()
    for path in sys.argv[2:]:
        # A tool may have the prefix of its backend.
        tools = {re.sub("^(core|asdf|vfox):", "", name): value for name, value in read_tools(Path(path)).items()}
        for name in names:
            if version := first_version(tools.get(name, "")):
                print(version, path, sep="\t")
                return


if __name__ == "__main__":
    main()
