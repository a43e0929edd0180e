"""Prints the development dependencies that an app's commands use, one per line.

Usage: commands.py WORKSPACE_ROOT [COMMAND…], in the app's directory. It also reads the commands of the Procfile and app.json.
"""

import json
import os
import re
import sys
from pathlib import Path
from typing import Any

MAX_FILE_SIZE = 1 << 20
WORD = re.compile(r"[\w@./:+-]+")
SCRIPT_CALL = re.compile(r"(?:\b(?:npm|pnpm|yarn|bun)(?: +-\S+)*(?: +run)?|\bnode +--run)(?: +-\S+)* +([\w:.-]+)")
STATIC_IMPORT = re.compile(r"""(?:^|;)\s*(?:import|export)\b(?!\s+type\b)(?:[^'";()=]*?\bfrom)?\s*['"]([^'"\n]+)""", re.MULTILINE)
DYNAMIC_IMPORT = re.compile(r"""\b(?:require|import)\(\s*['"]([^'"\n]+)""")
EXTENSIONS = (".js", ".mjs", ".cjs", ".ts", ".mts", ".cts")


def read_text(file: Path) -> str:
    try:
        with file.open(encoding="utf-8-sig", errors="replace") as opened:
            return opened.read(MAX_FILE_SIZE)
    except OSError:
        return ""


def as_object(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def read_object(file: Path) -> dict[str, Any]:
    try:
        return as_object(json.loads(read_text(file)))
    except ValueError:
        return {}


def package_name(specifier: str) -> str:
    return "/".join(specifier.split("/")[: 2 if specifier.startswith("@") else 1])


def is_bundled(package: str, file: Path) -> bool:
    """Whether the build has copied the package next to its output, as Nitro does."""
    return any((directory / "node_modules" / package).exists() for directory in Path(os.path.normpath(file)).parents[:-1])


class Usage:
    """Collects the development dependencies that commands run, and that their files import."""

    def __init__(self, root: Path) -> None:
        app = read_object(Path("package.json"))
        self.scripts = as_object(app.get("scripts"))
        self.development = set(as_object(app.get("devDependencies")))
        self.development |= set(as_object(read_object(root / "package.json").get("devDependencies")))
        self.development -= set(as_object(app.get("dependencies")))
        self.programs: dict[str, str] = {}
        for name in self.development:
            installed = (read_object(base / "node_modules" / name / "package.json") for base in (Path(), root))
            # With Plug'n'Play, the manifest is in an archive, and the command is assumed to have the package's name.
            programs = next(filter(None, installed), {} if name.startswith("@types/") else {"bin": name}).get("bin")
            for program in [name.split("/")[-1]] if isinstance(programs, str) else as_object(programs):
                self.programs[program] = name
        self.used: set[str] = set()
        self.visited: set[tuple[object, bool]] = set()

    def is_new(self, item: object, is_one_off: bool) -> bool:
        is_new = (item, is_one_off) not in self.visited
        self.visited.add((item, is_one_off))
        return is_new

    def add_command(self, command: str, is_one_off: bool) -> None:
        for name in SCRIPT_CALL.findall(command):
            for script in (f"pre{name}", name, f"post{name}"):
                if self.is_new(script, is_one_off):
                    self.add_command(str(self.scripts.get(script, "")), is_one_off)
        for word in WORD.findall(command):
            self.add_word(word, is_one_off)

    def add_word(self, word: str, is_one_off: bool) -> None:
        program = word.removeprefix("./").removeprefix("node_modules/.bin/")
        package = package_name(program.removeprefix("node_modules/"))
        if program in self.programs:
            self.used.add(self.programs[program])
        elif package in self.development and not Path(package).exists():
            self.used.add(package)
        self.add_module(Path(word), is_one_off)
        if is_one_off:
            # Tools read a configuration such as prisma.config.ts or knexfile.js.
            tool = program.removesuffix("-kit")
            for name in (f"{tool}.config", f"{tool}file"):
                self.add_module(Path(name), is_one_off)
        file = Path(word)
        if not file.is_absolute() and read_text(file).partition("\n")[0].rstrip().endswith("sh") and self.is_new(file.resolve(), is_one_off):
            self.add_command(re.sub(r"(?m)^\s*#.*", "", read_text(file)), is_one_off)

    def add_module(self, path: Path, is_one_off: bool) -> None:
        # TypeScript imports name.ts as name.js.
        stem = str(path.with_suffix("")) if path.suffix in EXTENSIONS else str(path)
        candidates = [Path(f"{stem}{end}{extension}") for end in ("", "/index") for extension in EXTENSIONS]
        for file in candidates:
            text = read_text(file)
            if not text or not self.is_new(file.resolve(), is_one_off):
                continue
            # Servers often load development tools conditionally, so only their static imports count.
            for specifier in STATIC_IMPORT.findall(text) + (DYNAMIC_IMPORT.findall(text) if is_one_off else []):
                if specifier.startswith("."):
                    self.add_module(file.parent / specifier, is_one_off)
                elif package_name(specifier) in self.development and not is_bundled(package_name(specifier), file):
                    self.used.add(package_name(specifier))


def main() -> None:
    usage = Usage(Path(sys.argv[1]))
    for command in sys.argv[2:]:
        usage.add_command(command, is_one_off=False)
    for kind, command in re.findall(r"(?m)^\s*([\w-]+)\s*:(.*)", read_text(Path("Procfile"))):
        usage.add_command(command, is_one_off=kind == "release")
    app = read_object(Path("app.json"))
    cron = app.get("cron")
    scripts = as_object(app.get("scripts"))
    for entry in [scripts.get("release", ""), scripts.get("postdeploy", ""), *(cron if isinstance(cron, list) else [])]:
        usage.add_command(str(as_object(entry).get("command", entry)), is_one_off=True)
    for name in sorted(usage.used):
        print(name)


if __name__ == "__main__":
    main()
