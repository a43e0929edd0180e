"""Prints why an app needs the rest of its repository, or nothing.

Usage: workspace.py APP REST PROJECT [ENV], where REST is the repository without the app, PROJECT is the app's path in it,
and ENV is the directory with the app's variables.
"""

import json
import os
import re
import sys
import tomllib
from fnmatch import fnmatchcase
from pathlib import Path

APP, REST = map(Path, sys.argv[1:3])
PROJECT = Path(sys.argv[3])
PARENTS = [REST / parent for parent in PROJECT.parents]
# Manifests, and how they refer to something outside their directory.
REFERENCES = {
    "package.json": r'"(workspace:|catalog:|(file:|link:|portal:)\.\./)',
    "tsconfig.json": r'"extends"\s*:\s*"\.\./',
    "pyproject.toml": r"""\bworkspace\s*=\s*true|\bpath\s*=\s*["']\.\./""",
    "Pipfile": r"""\bpath\s*=\s*["']\.\./""",
    "requirements.txt": r"(?m)^(-[erc]\s*)?\.\./",
    "Cargo.toml": r"""\bworkspace\s*=\s*true|\b(path|workspace)\s*=\s*["']\.\./""",
    "Gemfile": r"""\bpath(:|\s*=>)?\s*["']\.\./""",
    "composer.json": r'"url"\s*:\s*"\.\./',
    "go.mod": r"=>\s*\.\./",
}


def text(path: Path) -> str:
    try:
        return path.read_text("utf-8-sig", "replace")
    except OSError:
        return ""


def package(directory: Path) -> dict:
    try:
        found = json.loads(text(directory / "package.json"))
    except ValueError:
        return {}
    return found if isinstance(found, dict) else {}


def directories_with(name: str, top: Path):
    for directory, children, files in os.walk(top):
        children[:] = [child for child in children if child not in ("node_modules", "vendor")]
        if name in files:
            yield Path(directory)


def reasons():
    for name, pattern in REFERENCES.items():
        manifest = text(APP / name)
        is_self_contained = (
            re.search(r"(?m)^\[(tool\.uv\.)?workspace", manifest)
            or (name == "go.mod" and (APP / "vendor").is_dir())
            or (name == "package.json" and ("workspaces" in package(APP) or (APP / "pnpm-workspace.yaml").exists()))
        )
        if not is_self_contained and re.search(pattern, manifest):
            yield f"{name} refers to other parts of it"
    own = package(APP)
    dependencies = {name for key in ("dependencies", "devDependencies") for name in own.get(key) or {}}
    parent_pom = re.search(r"(?s)<parent>.*?<artifactId>(.*?)<", text(APP / "pom.xml"))
    is_gradle_subproject = any(APP.glob("build.gradle*")) and not any(APP.glob("settings.gradle*"))
    for parent in PARENTS:
        if "workspaces" in package(parent) or (parent / "pnpm-workspace.yaml").exists():
            for sibling in directories_with("package.json", parent):
                if (name := str(package(sibling).get("name"))) in dependencies:
                    yield f"package.json depends on the workspace's package {name}"
        if (parent / "go.work").exists() and (APP / "go.mod").exists() and not (APP / "vendor").is_dir():
            code = "".join(text(file) for file in APP.rglob("*.go"))
            for sibling in directories_with("go.mod", parent):
                module = re.search(r'(?m)^module\s+"?([^\s"]+)', text(sibling / "go.mod"))
                if module and re.search(f'"{re.escape(module[1])}["/]', code):
                    yield f"the app imports the workspace's module {module[1]}"
        outer_pom = re.sub(r"(?s)<parent>.*?</parent>", "", text(parent / "pom.xml"))
        if parent_pom and "<modules>" in outer_pom and f"<artifactId>{parent_pom[1]}<" in outer_pom:
            yield "the app is a module of a Maven project"
        if is_gradle_subproject and any(parent.glob("settings.gradle*")):
            yield "the app is part of a Gradle build"


def toml(path: Path, *keys: str) -> dict | None:
    """The table with these keys, if the file has it."""
    try:
        found = tomllib.loads(text(path))
    except ValueError:
        return None
    for key in keys:
        found = found.get(key) if isinstance(found, dict) else None
    return found if isinstance(found, dict) else None


def strings(value) -> list[str]:
    return [item for item in value if isinstance(item, str)] if isinstance(value, list) else []


def path_in(root: Path) -> Path:
    return (REST / PROJECT).relative_to(root)


def glob_matches(pattern: tuple[str, ...], path: tuple[str, ...]) -> bool:
    if pattern[:1] == ("**",):
        return any(glob_matches(pattern[1:], path[skipped:]) for skipped in range(len(path) + 1))
    if not pattern or not path:
        return pattern == path
    return fnmatchcase(path[0], pattern[0]) and glob_matches(pattern[1:], path[1:])


def is_listed(root: Path, patterns: list[str]) -> bool:
    return any(glob_matches(Path(pattern).parts, path_in(root).parts) for pattern in patterns)


def node_root() -> Path | None:
    """pnpm stops at the nearest workspace. npm, Yarn and Bun continue upwards until one lists the package."""
    if "workspaces" in package(APP) or (APP / "pnpm-workspace.yaml").exists():
        return None
    for parent in PARENTS:
        if (parent / "pnpm-workspace.yaml").exists():
            # The lock file lists every member as an importer.
            importer = rf"""(?m)^  ["']?{re.escape(str(path_in(parent)))}["']?:"""
            is_member = (parent / "package.json").exists() and re.search(importer, text(parent / "pnpm-lock.yaml"))
            return parent if is_member else None
        listed = package(parent).get("workspaces")
        patterns = strings(listed.get("packages") if isinstance(listed, dict) else listed)
        excluded = [pattern[1:] for pattern in patterns if pattern.startswith("!")]
        if is_listed(parent, patterns) and not is_listed(parent, excluded):
            return parent
    return None


def uv_root() -> Path | None:
    """uv considers only the nearest pyproject.toml above the project."""
    parent = next((parent for parent in PARENTS if (parent / "pyproject.toml").exists()), None)
    if not parent or toml(APP / "pyproject.toml", "project") is None:
        return None
    if toml(APP / "pyproject.toml", "tool", "uv", "workspace") is not None:
        return None
    workspace = toml(parent / "pyproject.toml", "tool", "uv", "workspace") or {}
    members, excluded = (strings(workspace.get(key)) for key in ("members", "exclude"))
    return parent if is_listed(parent, members) and not is_listed(parent, excluded) else None


def cargo_root() -> Path | None:
    """Cargo takes the nearest workspace that does not exclude the package. Path dependencies are members too."""
    name = (toml(APP / "Cargo.toml", "package") or {}).get("name")
    if toml(APP / "Cargo.toml", "workspace") is not None:
        return None
    for parent in PARENTS:
        if (workspace := toml(parent / "Cargo.toml", "workspace")) is None:
            continue
        is_in = {key: any(map(path_in(parent).is_relative_to, strings(workspace.get(key)))) for key in ("members", "exclude")}
        if is_in["members"] or not is_in["exclude"]:
            locked = (toml(parent / "Cargo.lock") or {}).get("package", [])
            return parent if any(it.get("name") == name and "source" not in it for it in locked) else None
    return None


# For each manifest: how to find its workspace, its lock files, and other files that pin the app's dependencies.
WORKSPACES = {
    "package.json": (
        node_root,
        ("package-lock.json", "npm-shrinkwrap.json", "yarn.lock", "pnpm-lock.yaml", "bun.lock", "bun.lockb"),
        (),
    ),
    "pyproject.toml": (uv_root, ("uv.lock",), ("poetry.lock", "Pipfile.lock", "requirements.txt", "pdm.lock", "pylock.toml")),
    "Cargo.toml": (cargo_root, ("Cargo.lock",), ()),
}


def outer_lock_files():
    """Yields the lock files above an app that has none, and whether the app is a member of their workspace."""
    for manifest, (find_root, locks, others) in WORKSPACES.items():
        if (APP / manifest).exists() and not any((APP / name).exists() for name in locks + others):
            root = find_root()
            for path in (parent / lock for parent in PARENTS for lock in locks):
                if path.exists():
                    yield path.relative_to(REST), path.parent == root


def paths_in_app(content: str) -> list[Path]:
    """The paths below /app that a text has, relative to it."""
    found = re.findall(r"(?<![\w.@~-])(?:/app|\$HOME|\$\{HOME\})(?![\w.-])([\w./@-]*)", content)
    return [Path(path.lstrip("/")) for path in found]


def expects_workspace(path: Path) -> bool:
    # The app may have a subdirectory with its own name, such as app/app.
    is_own = (APP / PROJECT).exists() and (APP / path).exists()
    return path.is_relative_to(PROJECT) and not is_own


def why_not_move() -> str | None:
    """What would break if the app moved from /app to /app/PROJECT.

    Volumes decide alone, and a path in /app/PROJECT outweighs others: otherwise a new variable could move an app away
    from its data.
    """
    volumes = {"a volume": os.environ.get("FLYNN_VOLUMES", "")}
    others = {"a mounted file or a process setting": os.environ.get("FLYNN_APP_PATHS", "")}
    others |= {name: text(APP / name) for name in ("Procfile", "app.json", ".profile")}
    others["package.json"] = json.dumps(package(APP).get("scripts"))
    if len(sys.argv) > 4 and sys.argv[4]:
        others |= {f"the variable {file.name}": text(file) for file in sorted(Path(sys.argv[4]).glob("*"))}
    for texts in (volumes, others):
        paths = [(name, path) for name, content in texts.items() for path in paths_in_app(content)]
        if any(expects_workspace(path) for _, path in paths):
            return None
        if paths:
            return f"{paths[0][0]} has a path in /app, which would have to be in /app/{PROJECT}"
    buildpacks = text(APP / ".buildpacks") + "".join(re.findall(r'(?s)"buildpacks"\s*:\s*\[.*?\]', text(APP / "app.json")))
    if re.search(r"://(?!github\.com/heroku/heroku-buildpack-(nodejs|python|ruby|php|java|go|apt)\b)", buildpacks):
        return "a custom buildpack expects the app at the root"
    return None


def main():
    if reason := next(reasons(), None):
        print(reason)
        return
    lock_file, is_member = max(outer_lock_files(), key=lambda found: found[1], default=(None, False))
    obstacle = why_not_move() if is_member else "the app is not a member of its workspace"
    if not obstacle:
        print(f"the app is a member of the workspace of {lock_file}")
    elif lock_file:
        print(
            f" !     Ignoring {lock_file}, which is outside PROJECT_PATH, because {obstacle}. To build in the whole "
            "repository, run 'flynn env set PROJECT_WORKSPACE=true'",
            file=sys.stderr,
        )


main()
