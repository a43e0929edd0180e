"""Reports the SQLite databases that the app in the working directory uses in production.

Usage: find_sqlite.py TOP [OPTION], where TOP is the slug's root, and the app's variables are in the environment.

    EVIDENCE PATH    reports this database. Django's settings are code, so the Python buildpack evaluates them
    --django         reports only what the text of Django's settings suggests, if they cannot be evaluated
    --custom         for a custom buildpack, which neither evaluates settings nor points Laravel to its server

Usage: find_sqlite.py --image DOCKERFILE ENV, where the directory ENV has a file for each of the app's variables.

Each database becomes a finding in $TMPDIR/findings. If a job can link it to the volume, it is also printed for
keep_sqlite.py. A wrong path would lose data, so a path that is not certain is reported as unknown.
"""

import json
import os
import re
import shlex
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import tomllib

VOLUME = "/var/lib/sqlite"
SERVER_URL = re.compile(r"(jdbc:)?(postgres(ql)?|mysql2?|mariadb|trilogy|mssql|sqlserver|libsql|mongodb)(\+\w+)?://")
SERVER_VARIABLES = ("DATABASE_HOST", "DB_HOST", "MYSQL_HOST", "PGHOST", "POSTGRES_HOST", "TURSO_DATABASE_URL")
SQLITE_URL = r"(?:jdbc:)?sqlite3?(?:\+\w+)?:"
DATABASE_VARIABLE = re.compile(r"(\w+_)?(DATABASE|DB|SQLITE3?)(_(URL|URI|PATH|FILE|FILE_?NAME))?")
NOT_WRITTEN = re.compile(r":memory:|mode=(memory|ro\b)|read[oO]nly: *true")
READS_SETTINGS = re.compile(r"env|settings|config\(", re.IGNORECASE)
LITERAL = r"""["'`]([\w./:?=&+-]+)["'`]"""
JAVASCRIPT = (".js", ".mjs", ".cjs", ".jsx", ".ts", ".mts", ".tsx")
# What precedes the location in a call that opens a database.
CALLS = {
    ".py": r"sqlite3?\.connect\(",
    ".go": r'(?:Open|Connect)\("sqlite3?",|sqlite\.Open\(',
    ".js": r"new (?:sqlite3\.)?Database(?:Sync)?\(",
}
IMPORTS = re.compile(
    r"""["'](bun|node):sqlite["']|"""
    r'"(github\.com/(mattn|ncruces|glebarez)/(go-)?sqlite3?|(modernc\.org|gorm\.io/driver)/sqlite)[/"]'
)
SKIPPED = re.compile(
    r"\..*|(.*[._-])?(tests?|spec|dev|development|local)([._-].*)?|conftest\.py|e2e|docs?|examples?|scripts|"
    r"testutils?|testdata|fixtures|node_modules|vendor|venv|site-packages|public|static"
)
# The generated Dockerfile of Rails has nothing in this directory, so a volume there hides no file.
RAILS_STORAGE = "/rails/storage"
# Stands for the working directory of an image whose Dockerfile does not name it.
UNKNOWN_DIRECTORY = "/unknown-workdir"
MAX_FILES = 5000
MAX_DATABASES = 16
MAX_PATHS = 8


class Database(NamedTuple):
    evidence: str
    # The absolute paths at which a job may open it, the most likely one first. Empty if they are unknown.
    paths: tuple[str, ...] = ()


def read(name: str | Path) -> str:
    try:
        with open(name, encoding="utf-8-sig", errors="replace") as file:
            return file.read(1 << 20)
    except OSError:
        return ""


def read_code(name: str | Path) -> str:
    """Leaves out the lines that are comments."""
    return re.sub(r"(?m)^[ \t]*(#|//|/?\*).*\n?", "", read(name))


def table(name: str, parse: Callable[[str], Any], *keys: str) -> Any:
    """A member of a manifest, which is empty if it is missing. The buildpacks report invalid manifests."""
    try:
        value = parse(read(name))
        for key in keys:
            value = value[key]
    except (ValueError, KeyError, TypeError):
        return {}
    return value if isinstance(value, dict) else {}


def read_sources() -> dict[Path, str]:
    sources: dict[Path, str] = {}
    for directory, directories, names in os.walk("."):
        directories[:] = sorted(name for name in directories if not SKIPPED.fullmatch(name))
        for path in (Path(directory, name) for name in sorted(names) if not SKIPPED.fullmatch(name)):
            if path.suffix in (".py", ".go", ".prisma", *JAVASCRIPT) and path.is_file():
                text = read_code(path)
                sources[path] = text if "sqlite" in text or "Flask" in text else ""
            if len(sources) == MAX_FILES:
                return sources
    return sources


def first_argument(arguments: str, source: str) -> str | None:
    """The value of a literal, or of a constant in the same file."""
    if literal := re.match(rf"\s*{LITERAL}\s*[,)]", arguments):
        return literal[1]
    name = re.match(r"\s*(\w+)\s*[,)]", arguments)
    values = re.findall(rf"(?m)\b{name[1]}(?:: *\w+)? *:?=(?!=)(.*)", source) if name else []
    literal = re.fullmatch(rf"\s*{LITERAL};?\s*", values[0]) if len(values) == 1 else None
    return literal[1] if literal else None


def has_server(environment: dict[str, str]) -> bool:
    """With a database server, SQLite in the settings is the fallback for development. The controller has the same rule."""
    return any(SERVER_URL.match(value) or name in SERVER_VARIABLES for name, value in environment.items())


class Project:
    def __init__(self, top: str, directory: str, environment: dict[str, str], is_built_in: bool) -> None:
        """Jobs have the app in `directory`. `is_built_in` says whether a built-in buildpack builds it."""
        self.top = top
        self.directory = directory
        self.environment = environment
        self.is_built_in = is_built_in
        self.sources = read_sources()
        self.is_django = any("django" in read(path).lower() for path in (Path("manage.py"), *Path().glob("*/manage.py")))
        self.has_server = has_server(environment)
        dotenv = read(".env") + "\n" + read(".env.production")
        self.variables = dict(re.findall(r"""(?m)^(?:export +)?(\w+) *= *["']?([^"'\s]*)""", dotenv)) | environment
        schemas = (path for path, text in self.sources.items() if re.search(r'(?m)^\s*provider\s*=\s*"sqlite"', text))
        schemas = (path for path in schemas if path.suffix == ".prisma")
        self.prisma_schema = min(schemas, key=lambda path: len(path.parts), default=None)

    def absolute(self, path: str | Path) -> str:
        return os.path.normpath(Path(self.directory, path))

    def changes_directory(self) -> bool:
        commands = read("Procfile") + str(re.findall(r'"start(?::prod)?" *:.*', read("package.json")))
        return not self.is_django and bool(re.search(r"\bcd |--(chdir|prefix|cwd|filter|workspace)\b", commands))

    def url_directories(self) -> list[Path]:
        """The directories to which a URL's path may be relative, the most likely one first."""
        if self.prisma_schema and re.search(r"(?m)^\s*url\s*=", self.sources[self.prisma_schema]):
            return [self.prisma_schema.parent, Path()]
        if any("flask_sqlalchemy" in text for text in self.sources.values()):
            parents = sorted({parent for path, text in self.sources.items() if "Flask(" in text for parent in path.parents})
            return [Path("instance"), Path(), *(parent / name for parent in parents for name in ("instance", ""))]
        return [Path()]

    def locate(self, evidence: str, location: str | None) -> Iterator[Database]:
        """`location` is a path or a URL. A database that is in memory or read-only is left out."""
        if location and (NOT_WRITTEN.search(location) or re.fullmatch(rf"{SQLITE_URL}/*", location)):
            return
        path = (location or "").partition("?")[0].replace("%kernel.project_dir%", self.directory)
        # For SQLAlchemy, Django and Doctrine, the third slash is not part of the path.
        manifests = ("requirements.txt", "pyproject.toml", "Pipfile", "composer.json")
        slashes = "///?" if any(map(os.path.exists, manifests)) else "//"
        path, is_url = re.subn(rf"^({SQLITE_URL}({slashes})?|file:(//)?)", "", path)
        if not re.fullmatch(r"[\w./ -]{1,200}", path) or (not os.path.isabs(path) and self.changes_directory()):
            yield Database(evidence)
            return
        paths = [self.absolute(directory / path) for directory in (self.url_directories() if is_url else [Path()])]
        in_slug = [path for path in paths if Path(path).is_relative_to(self.top)]
        yield Database(evidence, tuple(dict.fromkeys(in_slug or paths[:1]))[:MAX_PATHS])

    def in_variables(self) -> Iterator[Database]:
        for name, value in sorted((self.environment if self.has_server else self.variables).items()):
            is_file = DATABASE_VARIABLE.fullmatch(name) and re.fullmatch(r"file:.+|[^:]+\.(db|sqlite3?)", value)
            if (is_file or re.match(SQLITE_URL, value)) and "TEST" not in name.split("_"):
                yield from self.locate(f"the variable {name}", value)

    def in_prisma(self) -> Iterator[Database]:
        if schema := self.prisma_schema:
            settings = self.sources[schema] + read_code("prisma.config.ts")
            if url := re.search(r"""\burl\s*[=:]\s*["'](file:[^"']+)""", settings):
                yield from self.locate(f"see {schema}", url[1])

    def in_adonis(self) -> Iterator[Database]:
        settings = read_code("config/database.ts")
        name = re.search(rf"filename: *app\.tmpPath\({LITERAL}\)", settings)
        if name and (not self.has_server or re.search(r"connection: *.sqlite", settings)):
            # The server runs in the build's output, and a command may run in the sources.
            yield Database("config/database.ts", tuple(self.absolute(f"{root}/tmp/{name[1]}") for root in ("build", ".")))

    def in_strapi(self) -> Iterator[Database]:
        for file in ("config/database.ts", "config/database.js"):
            defaults = dict(re.findall(rf"env\(.(\w+)., *{LITERAL}", read_code(file))) | self.variables
            if "DATABASE_FILENAME" in read_code(file) and defaults.get("DATABASE_CLIENT") == "sqlite":
                yield from self.locate(file, defaults.get("DATABASE_FILENAME"))

    def in_rails(self) -> Iterator[Database]:
        sections = re.split(r"(?m)^(?=\w+:)", read_code("config/database.yml"))
        environment = self.variables.get("RAILS_ENV", "production")
        # A Dockerfile may take it from a build argument.
        if "$" in environment:
            environment = "production"
        own = "".join(section for section in sections if section.startswith(f"{environment}:"))
        blocks = dict(re.findall(r"(?m)^  (\w+):.*\n((?: {3}.*\n?|\n)*)", own))
        for name, block in (blocks if "primary" in blocks else {"primary": own}).items():
            anchors = re.findall(r"\*(\w+)", block)
            text = block + "".join(section for section in sections if any(f"&{anchor}" in section for anchor in anchors))
            settings = dict(reversed(re.findall(r"""(?m)^ +(\w+): *["']?(.*?)["']? *(?: #.*)?$""", text)))
            variables = {f"{name.upper()}_DATABASE_URL", "DATABASE_URL" if name == "primary" else ""}
            has_url = variables & set(self.environment) or ("url" in settings and self.has_server)
            if settings.get("adapter") == "sqlite3" and not has_url:
                yield from self.locate("config/database.yml", settings.get("database"))

    def in_laravel(self) -> Iterator[Database]:
        default = re.search(r"'default'\s*=>\s*env\('DB_CONNECTION',\s*'(\w+)'", read("config/database.php"))
        if not default or self.variables.get("DB_CONNECTION", default[1]) != "sqlite" or "DB_URL" in self.variables:
            return
        file = self.variables.get("DB_DATABASE", "database/database.sqlite")
        # Otherwise laravel-profile.sh points the app to its server.
        if not (self.has_server and self.is_built_in) or "DB_CONNECTION" in self.variables or os.path.lexists(file):
            yield from self.locate("config/database.php", file)

    def in_django(self) -> Iterator[Database]:
        """A URL in DATABASE_URL is taken to replace the settings. `in_variables` reports it."""
        if self.has_server or re.match(SQLITE_URL, self.variables.get("DATABASE_URL", "")):
            return
        pattern = r"db\.backends\.sqlite3" + (r"|sqlite:///(?!:memory:)" if self.is_django else "")
        if any(path.suffix == ".py" and re.search(pattern, text) for path, text in self.sources.items()):
            yield Database("SQLite in the settings of Django")

    def drivers(self) -> Iterator[str]:
        """The direct production dependencies. Python has a driver anyway, and its lists include indirect ones."""
        packages = table("package.json", json.loads, "dependencies")
        # Nuxt Content fills its database from files.
        if "@nuxt/content" not in packages:
            drivers = ("better-sqlite3", "sqlite3", "libsql", "@libsql/client")
            yield from (f"{name} in package.json" for name in drivers if name in packages)
        gems = re.sub(r"(?ms)^group\b(?![^\n]*production).*?^end", "", read("Gemfile"))
        if re.search(r"""(?m)^\s*gem ["']sqlite3["'](?!.*(development|test))""", gems) and not read("config/database.yml"):
            yield "sqlite3 in Gemfile"
        crates = table("Cargo.toml", tomllib.loads, "dependencies")
        for name in crates:
            if re.search(r"^(ru)?sqlite |^libsql |^(sqlx|diesel|sea-orm) .*sqlite'", f"{name} {crates[name]}"):
                yield f"{name} in Cargo.toml"
        for dependency in re.findall(r"(?s)<dependency>.*?</dependency>", re.sub(r"(?s)<!--.*?-->", "", read("pom.xml"))):
            if ">sqlite-jdbc<" in dependency and ">test<" not in dependency:
                yield "sqlite-jdbc in pom.xml"
        for name in ("build.gradle", "build.gradle.kts"):
            if re.search(r"(?m)^\s*(implementation|runtimeOnly|api)\b.*sqlite-jdbc", read(name)):
                yield f"sqlite-jdbc in {name}"
        if self.prisma_schema:
            yield f"see {self.prisma_schema}"
        yield from (f"see {path}" for path, text in self.sources.items() if IMPORTS.search(text))

    def calls(self, has_driver: bool) -> Iterator[tuple[str, str | None]]:
        """The places in the code that open a database, each with its location if that is a constant."""
        for path, text in self.sources.items():
            if "sqlite" not in text or (path.suffix == ".py" and self.is_django) or (path.suffix != ".py" and not has_driver):
                continue
            # Code that reads the server's address opens SQLite as its fallback. In doubt, only a slug can get a volume.
            if self.top == "/" and any(has_server({name: value}) and name in text for name, value in self.environment.items()):
                continue
            for arguments in re.findall(rf"(?:{CALLS.get(path.suffix, CALLS['.js'])})(?=(\s*.*))", text):
                is_temporary = NOT_WRITTEN.search(arguments) or arguments.startswith(")")
                yield f"see {path}", ":memory:" if is_temporary else first_argument(arguments, text)
            for url, rest in re.findall(rf"""({SQLITE_URL}//[\w./{{][^"'\n]*)["'](.*)""", text if path.suffix == ".py" else ""):
                is_prefix = re.match(r"\s*([+%]|\.format)", rest)
                yield f"see {path}", None if is_prefix else url

    def databases(self) -> list[Database]:
        finders = (self.in_variables, self.in_prisma, self.in_adonis, self.in_strapi, self.in_rails, self.in_laravel)
        configured = [database for find in finders for database in find()]
        if not self.is_built_in:
            configured += self.in_django()
        driver = next(self.drivers(), None)
        calls = list(self.calls(driver is not None))
        if configured or self.has_server:
            # A computed location comes from the settings. A URL is their default, unless the code reads none.
            has_settings = configured or any(READS_SETTINGS.search(text) for text in self.sources.values())
            calls = [(evidence, place) for evidence, place in calls if place and not (has_settings and re.match(SQLITE_URL, place))]
        elif driver and not calls:
            return [Database(driver)]
        return configured + [database for evidence, location in calls for database in self.locate(evidence, location)]


def report(database: Database, top: str) -> None:
    paths = [Path(os.path.realpath(path)) for path in database.paths]
    volume = None
    if paths and (paths[0].is_relative_to(top) or paths[0].is_relative_to("/tmp")):
        volume = VOLUME
        name = paths[0].relative_to(Path.cwd() if paths[0].is_relative_to(Path.cwd()) else "/")
        print(json.dumps({"name": str(name), "paths": list(map(str, paths))}))
    elif paths and paths[0].is_relative_to(VOLUME):
        volume = VOLUME
    elif paths and not paths[0].is_relative_to("/dev") and not any(paths[0].parent.glob("*")):
        volume = str(paths[0].parent)
    write_finding(database.evidence, paths, volume)


def write_finding(evidence: str, paths: list[Path], volume: str | None) -> None:
    evidence = "".join(filter(str.isprintable, evidence))[:150]
    finding = {"risk": "temporary-sqlite", "evidence": evidence, "paths": list(map(str, paths)), "volume": volume}
    with open(Path(os.environ["TMPDIR"], "findings"), "a") as findings:
        print(json.dumps(finding), file=findings)


def distinct(databases: list[Database]) -> list[Database]:
    found = list({database.paths: database for database in reversed(databases)}.values())[::-1]
    return found if len(found) <= MAX_DATABASES else [Database(found[0].evidence)]


def read_dockerfile(name: str) -> tuple[str, dict[str, str]]:
    """The working directory and the variables of the last stage, including those of the stages that it is based on."""
    stages: dict[str, tuple[str, dict[str, str]]] = {}
    stage = ""
    directory = UNKNOWN_DIRECTORY
    variables: dict[str, str] = {}
    for line in re.sub(r"\\[ \t]*\n", " ", re.sub(r"(?m)^[ \t]*#.*\n?", "", read(name))).splitlines():
        try:
            instruction, *words = shlex.split(line)
        except ValueError:
            continue
        words = [word for word in words if not word.startswith("--")]
        if instruction.upper() == "FROM" and words:
            stages[stage] = (directory, variables)
            directory, variables = stages.get(words[0].lower(), (UNKNOWN_DIRECTORY, {}))
            stage = words[2].lower() if len(words) > 2 else ""
        elif instruction.upper() == "WORKDIR" and words:
            directory = UNKNOWN_DIRECTORY if "$" in words[0] else os.path.normpath(Path(directory, words[0]))
        elif instruction.upper() == "ENV" and words:
            assignments = words if "=" in words[0] else [f"{words[0]}={' '.join(words[1:])}"]
            variables = variables | dict(word.partition("=")[::2] for word in assignments)
    return directory, variables


def report_image(dockerfile: str, variables: Path) -> None:
    """An image has no profile that could create links, and a volume could hide its files, so the app must add one."""
    directory, environment = read_dockerfile(dockerfile)
    environment |= {file.name: read(file) for file in variables.iterdir()}
    for database in distinct(Project("/", directory, environment, is_built_in=False).databases()):
        paths = [Path(path) for path in database.paths if not Path(path).is_relative_to(UNKNOWN_DIRECTORY)]
        is_generated = directory == "/rails" and paths and paths[0].is_relative_to(RAILS_STORAGE)
        write_finding(database.evidence, paths, RAILS_STORAGE if is_generated else None)


def main() -> None:
    if sys.argv[1] == "--image":
        report_image(sys.argv[2], Path(sys.argv[3]))
        return
    top = os.path.realpath(sys.argv[1])
    options = sys.argv[2:]
    if len(options) == 2:
        databases = [Database(options[0], (options[1],))]
    else:
        project = Project(top, os.getcwd(), dict(os.environ), is_built_in=options != ["--custom"])
        databases = list(project.in_django()) if options == ["--django"] else project.databases()
    for database in distinct(databases):
        report(database, top)


if __name__ == "__main__":
    main()
