"""Prints why the app in the working directory seems to use SQLite in production, or nothing.

The app's variables are in the environment. Django's settings are code, so the Python buildpack evaluates them instead.
"""

import json
import os
import re
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import tomllib

SERVER_URL = re.compile(r"(jdbc:)?(postgres(ql)?|mysql2?|mariadb|trilogy|mssql|sqlserver|libsql)(\+\w+)?://")
FILE_URL = r"sqlite3?(\+\w+)?:/{2,3}(?!/?:memory:)[\w./{]"
# Drivers and URLs in source files, by the file's ending.
SOURCE_PATTERNS = {
    ".py": re.compile(rf"^[^#\n]*({FILE_URL}|sqlite3?\.connect\((?!\s*.:memory:))", re.MULTILINE),
    ".go": re.compile(r'"(github\.com/(mattn|ncruces|glebarez)/(go-)?sqlite3?|(modernc\.org|gorm\.io/driver)/sqlite)[/"]'),
    ".prisma": re.compile(r'^\s*provider\s*=\s*"sqlite"', re.MULTILINE),
    ".ts": re.compile(r"""from ["'](bun|node):sqlite["']"""),
    ".js": re.compile(r"""(from |require\()["'](bun|node):sqlite["']"""),
}
SKIPPED = re.compile(
    r"\..*|(.*[._-])?(tests?|spec|dev|development|local)([._-].*)?|conftest\.py|e2e|docs?|examples?|scripts|"
    r"node_modules|vendor|venv|site-packages|public|static"
)
MAX_FILES = 5000


def read(name: str | Path) -> str:
    try:
        with open(name, encoding="utf-8-sig", errors="replace") as file:
            return file.read(1 << 20)
    except OSError:
        return ""


def table(name: str, parse: Callable[[str], Any], *keys: str) -> Any:
    """A member of a manifest, which is empty if it is missing. The buildpacks report invalid manifests."""
    try:
        value = parse(read(name))
        for key in keys:
            value = value[key]
    except (ValueError, KeyError, TypeError):
        return {}
    return value if isinstance(value, dict | list) else {}


def in_variables() -> Iterator[str]:
    for name, value in sorted(os.environ.items()):
        if re.match(rf"{FILE_URL}|jdbc:sqlite:(?!:memory:)", value) or (name == "DATABASE_URL" and value.startswith("file:")):
            yield f"the variable {name}"


def in_node() -> Iterator[str]:
    dependencies = table("package.json", json.loads, "dependencies")
    # Nuxt Content fills its database from files.
    if "@nuxt/content" not in dependencies:
        drivers = ("better-sqlite3", "sqlite3", "libsql", "@libsql/client")
        yield from (f"{name} in package.json" for name in drivers if name in dependencies)


def in_python() -> Iterator[str]:
    if re.search(r"^aiosqlite\b", read("requirements.txt"), re.MULTILINE) and "# via" not in read("requirements.txt"):
        yield "aiosqlite in requirements.txt"
    if any(str(name).startswith("aiosqlite") for name in table("pyproject.toml", tomllib.loads, "project", "dependencies")):
        yield "aiosqlite in pyproject.toml"


def in_ruby() -> Iterator[str]:
    if settings := re.sub(r"(?m)^\s*#.*", "", read("config/database.yml")):
        sections = re.split(r"(?m)^(?=\w+:)", settings)
        production = "".join(section for section in sections if section.startswith("production:"))
        anchors = re.findall(r"\*(\w+)", production)
        inherited = "".join(section for section in sections if any(f"&{anchor}" in section for anchor in anchors))
        if re.findall(r"adapter:\s*(\w+)", production + inherited)[:1] == ["sqlite3"]:
            yield "production in config/database.yml"
        return
    gems = re.sub(r"(?ms)^group\b(?![^\n]*production).*?^end", "", read("Gemfile"))
    if re.search(r"""(?m)^\s*gem ["']sqlite3["'](?!.*(development|test))""", gems):
        yield "sqlite3 in Gemfile"


def in_laravel() -> Iterator[str]:
    default = re.search(r"'default'\s*=>\s*env\('DB_CONNECTION',\s*'(\w+)'", read("config/database.php"))
    if default and (os.environ.get("DB_CONNECTION") or default[1]) == "sqlite":
        yield "the default connection in config/database.php"


def in_rust() -> Iterator[str]:
    dependencies = table("Cargo.toml", tomllib.loads, "dependencies")
    for name in dependencies:
        if re.search(r"^(ru)?sqlite |^libsql |^(sqlx|diesel|sea-orm) .*sqlite'", f"{name} {dependencies[name]}"):
            yield f"{name} in Cargo.toml"


def in_java() -> Iterator[str]:
    for dependency in re.findall(r"(?s)<dependency>.*?</dependency>", re.sub(r"(?s)<!--.*?-->", "", read("pom.xml"))):
        if ">sqlite-jdbc<" in dependency and ">test<" not in dependency:
            yield "sqlite-jdbc in pom.xml"
    for name in ("build.gradle", "build.gradle.kts"):
        if re.search(r"(?m)^\s*(implementation|runtimeOnly|api)\b.*sqlite-jdbc", read(name)):
            yield f"sqlite-jdbc in {name}"


def in_sources() -> Iterator[str]:
    is_django = Path("manage.py").exists() or any(Path().glob("*/manage.py"))
    count = 0
    for directory, directories, names in os.walk("."):
        directories[:] = sorted(name for name in directories if not SKIPPED.fullmatch(name))
        for path in (Path(directory, name) for name in sorted(names) if not SKIPPED.fullmatch(name)):
            pattern = SOURCE_PATTERNS.get(path.suffix)
            if not pattern or (is_django and path.suffix == ".py") or not path.is_file():
                continue
            text = read(path)
            if "sqlite" in text and pattern.search(text):
                yield f"see {path}"
            count += 1
            if count == MAX_FILES:
                return


def find_evidence() -> str:
    # With a database server, SQLite is the fallback for development.
    has_server = any(SERVER_URL.match(value) for value in os.environ.values())
    others = [in_node, in_python, in_ruby, in_laravel, in_rust, in_java, in_sources]
    return next((evidence for find in [in_variables, *([] if has_server else others)] for evidence in find()), "")


if __name__ == "__main__":
    print(find_evidence())
