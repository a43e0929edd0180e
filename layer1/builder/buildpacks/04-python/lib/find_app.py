"""Finds what a Python project's web process runs, without importing its code. Run it in the app's directory.

Prints three lines: the kind, the target, and a directory for PYTHONPATH, which may be empty.

    asgi, wsgi, dash, sanic, aiohttp   a server loads MODULE:NAME, or calls the factory MODULE:NAME()
    streamlit                          the file to run
    server                             a command that starts its own server
    script                             a command that may or may not be a server
    problem                            why an app that is meant to serve cannot start
    none                               there is no sign of a server
"""

import ast
import os
import re
import shlex
import warnings
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import tomllib

# What constructs an application object, as PACKAGE.NAME.
CONSTRUCTORS = {
    "aiohttp.Application": "aiohttp",
    "apiflask.APIFlask": "wsgi",
    "blacksheep.Application": "asgi",
    "bottle.Bottle": "wsgi",
    "connexion.AsyncApp": "asgi",
    "connexion.FlaskApp": "asgi",
    "dash.Dash": "dash",
    "falcon.App": "wsgi",
    "fastapi.FastAPI": "asgi",
    "fasthtml.FastHTML": "asgi",
    "fasthtml.fast_app": "asgi",
    "flask.Flask": "wsgi",
    "litestar.Litestar": "asgi",
    "quart.Quart": "asgi",
    "sanic.Sanic": "sanic",
    "shiny.App": "asgi",
    "starlette.Starlette": "asgi",
}
# The call with which a script starts the production server of a package that it imports.
LAUNCHERS = {"aiohttp": "run_app", "gradio": "launch", "nicegui": "run", "tornado": "listen"}
FRAMEWORKS = {name.partition(".")[0] for name in CONSTRUCTORS} | {*LAUNCHERS, "streamlit"}
# In order of preference.
USUAL_NAMES = ["streamlit_app", "main", "app", "server", "wsgi", "asgi", "api", "application", "web", "__init__"]
SKIPPED = re.compile(r"\..*|tests?|test_.*|.*_test|conftest|docs?|examples?|migrations|node_modules|site-packages|pages")
MAX_DEPTH = 4
PROCFILE = "add the line 'web: COMMAND' to a file named Procfile"

Function = ast.FunctionDef | ast.AsyncFunctionDef


@dataclass(frozen=True)
class App:
    kind: str
    target: str
    directory: str = ""


class Source:
    def __init__(self, path: Path) -> None:
        self.path = path
        self.text = path.read_text(encoding="utf-8-sig", errors="replace")
        self.tree = ast.parse(self.text)
        self.functions = {node.name: node for node in self.tree.body if isinstance(node, Function)}
        # The full name of everything that the file imports.
        self.imports: dict[str, str] = {}
        for node in ast.walk(self.tree):
            if isinstance(node, ast.Import):
                self.imports |= {alias.asname or alias.name: alias.name for alias in node.names}
            elif isinstance(node, ast.ImportFrom):
                module = "." * node.level + (node.module or "")
                self.imports |= {alias.asname or alias.name: f"{module}.{alias.name}" for alias in node.names}
        self.packages = {name.partition(".")[0] for name in self.imports.values()}

    def constructed_kind(self, node: ast.AST | None) -> str | None:
        if not isinstance(node, ast.Call):
            return None
        first, dot, rest = ast.unparse(node.func).partition(".")
        star = self.imports.get("*", "*").replace("*", first)
        parts = (self.imports.get(first, star) + dot + rest).split(".")
        kind = CONSTRUCTORS.get(f"{parts[0]}.{parts[-1]}")
        return "asgi" if kind and "asgi" in parts else kind

    def factories(self) -> dict[str, str]:
        """The kind of app that each function constructs and returns."""
        found = {}
        for name, function in self.functions.items():
            nodes = list(ast.walk(function))
            kind = next(filter(None, map(self.constructed_kind, nodes)), None)
            if kind and any(isinstance(node, ast.Return) and node.value for node in function.body):
                found[name] = kind
        return found

    def objects(self, factories: dict[str, str]) -> dict[str, str]:
        """The kind of each application object among the global variables."""
        found = {}
        for node in self.tree.body:
            if not isinstance(node, ast.Assign | ast.AnnAssign) or not isinstance(node.value, ast.Call):
                continue
            target = node.targets[0] if isinstance(node, ast.Assign) else node.target
            name = ast.unparse(target.elts[0] if isinstance(target, ast.Tuple) and target.elts else target)
            kind = self.constructed_kind(node.value) or factories.get(called_name(node.value))
            if not kind and name in ("app", "application") and self.path.stem in ("asgi", "wsgi"):
                kind = self.path.stem
            if kind and name.isidentifier():
                found[name] = kind
        return found

    def starts_server(self) -> bool:
        launchers = {LAUNCHERS[name] for name in self.packages & LAUNCHERS.keys()}
        has_guard = "__main__" in self.text
        statements = [node for node in self.tree.body if has_guard or not isinstance(node, Function)]
        return any(called_name(node) in launchers for statement in statements for node in ast.walk(statement))

    def only_prints(self) -> bool:
        """Whether this is a placeholder, such as the one that `uv init` writes."""
        calls = {called_name(node) for node in ast.walk(self.tree) if isinstance(node, ast.Call)}
        return not self.imports and calls <= {"print", *self.functions}

    def module(self) -> tuple[str, str]:
        """The module's name, and the directory that its imports need on the path."""
        root = self.path.parent
        while (root / "__init__.py").is_file() and root.name not in ("", "src"):
            root = root.parent
        if root.parts[:1] == ("src",):
            root = Path("src")
        # Outside a package, the full name cannot be confused with a file in the working directory.
        is_loose = root == self.path.parent and self.path.stem != self.path.parts[0]
        parts = (self.path if is_loose else self.path.relative_to(root)).with_suffix("").parts
        return ".".join(parts).removesuffix(".__init__"), str(root) if root.parts else ""

    def app(self, kind: str, name: str) -> App:
        module, directory = self.module()
        return App(kind, f"{module}:{name}", directory)

    def command(self, kind: str) -> App:
        module, directory = self.module()
        arguments = ["-m", module] if "" in self.packages else [str(self.path)]
        return App(kind, shlex.join(["python", *arguments]), directory)


def called_name(node: ast.AST) -> str:
    return ast.unparse(node.func).rpartition(".")[2] if isinstance(node, ast.Call) else ""


def needs_arguments(function: Function) -> bool:
    arguments = function.args
    return len(arguments.posonlyargs + arguments.args) > len(arguments.defaults) or None in arguments.kw_defaults


def read_sources(directory: Path) -> Iterator[Source]:
    for path in sorted(directory.iterdir()):
        if SKIPPED.fullmatch(path.stem) or "\n" in path.name:
            continue
        if path.is_dir() and not path.is_symlink():
            if len(path.parts) < MAX_DEPTH and not (path / "pyvenv.cfg").exists():
                yield from read_sources(path)
        elif path.suffix == ".py" and path.is_file():
            try:
                yield Source(path)
            except (SyntaxError, ValueError, RecursionError):
                continue


def candidates(sources: list[Source]) -> Iterator[tuple[tuple[int, ...], Source, App]]:
    """Every way to start a server, with its rank. The lowest rank is the best."""
    factories = {name: kind for source in sources for name, kind in source.factories().items()}
    for source in sources:
        stem = source.path.stem
        objects = source.objects(factories)
        own_factories = [name for name in source.factories() if not needs_arguments(source.functions[name])]
        if source.starts_server() and not {"asgi", "wsgi"} & {*objects.values()}:
            preference = 1
            app = source.command("server")
        elif objects:
            name = next((name for name in ("app", "application", "api") if name in objects), next(iter(objects)))
            preference = 0
            app = source.app(objects[name], name)
        elif own_factories:
            preference = 2
            name = own_factories[0]
            # aiohttp's worker calls an asynchronous factory itself.
            is_async = isinstance(source.functions[name], ast.AsyncFunctionDef)
            app = source.app(factories[name], name if is_async else f"{name}()")
        elif "streamlit" in source.packages:
            is_entry = ".navigation(" in source.text or (source.path.parent / "pages").is_dir()
            preference = 3 if is_entry else 4
            app = App("streamlit", str(source.path), source.module()[1])
        elif stem in USUAL_NAMES and len(source.path.parts) == 1 and re.search(r"""["']PORT["']""", source.text):
            preference = 5
            app = source.command("server")
        else:
            continue
        position = USUAL_NAMES.index(stem) if stem in USUAL_NAMES else len(USUAL_NAMES)
        yield (stem not in USUAL_NAMES, preference, len(source.path.parts), position), source, app


def find_module(sources: list[Source], name: str) -> Source | None:
    name = name.removesuffix(".py").replace(".", "/")
    paths = [Path(root, name + ending) for root in (".", "src") for ending in (".py", "/__init__.py")]
    return next((source for source in sources if source.path in paths), None)


def declared_app(sources: list[Source], project: dict[str, Any]) -> App | None:
    """The app that the command lines of FastAPI, Litestar and Flask would run."""
    flaskenv = Path(".flaskenv").read_text(errors="replace") if Path(".flaskenv").is_file() else ""
    flask_apps = re.findall(r"""^(?:export )?FLASK_APP *= *["']?([^"'\s]+)""", flaskenv, re.MULTILINE)
    for kind, target in [
        ("asgi", project.get("tool", {}).get("fastapi", {}).get("entrypoint")),
        ("asgi", os.environ.get("LITESTAR_APP")),
        ("wsgi", os.environ.get("FLASK_APP") or next(iter(flask_apps), None)),
    ]:
        if not isinstance(target, str) or not target:
            continue
        module, _, name = target.partition(":")
        source = find_module(sources, module)
        if source and name:
            return source.app(kind, f"{name}()" if name in source.factories() else name)
        if name:
            return App(kind, target)
        if app := next((app for _, found, app in candidates(sources) if found is source), None):
            return app
    return None


def find_script(sources: list[Source], project: dict[str, Any]) -> App | None:
    """A file with a usual name, or else a command that the project declares."""
    placeholder = None
    for source in filter(None, (find_module(sources, name) for name in ("main", "app", "server"))):
        if len(source.path.parts) > 1:
            continue
        if not source.only_prints():
            return source.command("script")
        placeholder = placeholder or source
    scripts = project.get("project", {}).get("scripts") or project.get("tool", {}).get("poetry", {}).get("scripts", {})
    usual = [name for name in ("web", "serve", "server", "start", project.get("project", {}).get("name")) if name in scripts]
    for name in usual or (list(scripts) if len(scripts) == 1 else []):
        module = find_module(sources, str(scripts[name]).partition(":")[0])
        if module and module.only_prints():
            placeholder = placeholder or module
        elif Path(".venv/bin", name).is_file():
            return App("script", shlex.quote(name))
    if placeholder:
        return App("problem", f"{placeholder.path} only prints text and exits: create the web app there, or {PROCFILE}")
    return None


def find_app() -> App:
    try:
        project = tomllib.loads(Path("pyproject.toml").read_text(encoding="utf-8-sig"))
    except (OSError, ValueError):
        project = {}
    sources = list(read_sources(Path()))
    if app := declared_app(sources, project):
        return app
    found = sorted(candidates(sources), key=lambda candidate: candidate[0])
    best = [str(source.path) for rank, source, _ in found if rank == found[0][0]]
    if len(best) > 1:
        return App("problem", f"several files could be the web app ({', '.join(best[:5])}): {PROCFILE}")
    if found:
        return found[0][2]
    script = find_script(sources, project)
    if script and script.kind == "script":
        return script
    # A file with syntax that this Python lacks is not among the sources.
    for name in ("main.py", "app.py", "server.py"):
        if Path(name).is_file() and not find_module(sources, name):
            return App("script", f"python {name}")
    for source in sources:
        for name in source.factories():
            return App("problem", f"{name} in {source.path} needs arguments: add 'app = {name}(...)' to that file, or {PROCFILE}")
    for source in sources:
        for name in sorted(source.packages & FRAMEWORKS - {"aiohttp"}):
            return App("problem", f"{source.path} imports {name}, but no file creates or starts an app at its top level: {PROCFILE}")
    return script or App("none", "")


if __name__ == "__main__":
    warnings.simplefilter("ignore")
    result = find_app()
    print(result.kind, result.target, result.directory, sep="\n")
