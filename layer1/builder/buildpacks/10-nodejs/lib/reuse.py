"""Decides whether installed packages can be reused by the next build. Runs in the directory where they are installed.

Every setting and every source of a package must match a list of what is known to read no other file.

Usage: reuse.py inputs MANAGER TOP   prints "key HASH [SCRIPT…]" or "reinstall REASON", before the install. The SCRIPTs are
                                     the project's own, which must then run after the install, in every build.
       reuse.py installed            prints why the installed packages must not be reused, if there is a reason.
"""

import hashlib
import json
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

sys.dont_write_bytecode = True
sys.path.insert(0, os.path.dirname(__file__))
import install_settings

Manifest = dict[str, Any]

LOCKS = re.compile(r"package-lock\.json|npm-shrinkwrap\.json|yarn\.lock|pnpm-lock(\..*)?\.yaml|bun\.lockb?")
SETTINGS = re.compile(r"\.npmrc|\.yarnrc(\.yml)?|pnpm-workspace\.yaml|\.?bunfig\.toml")
OTHER_INPUTS = re.compile(r"package\.json|\.yarnclean|\.env\.yarn|\.pnp\..*|.*\.(patch|diff)")
UNSAFE_FILES = re.compile(r"node_modules|\.pnpmfile\.[cm]?js|pnpmfile\.js|package\.(yaml|json5)")
ARCHIVES = (".tgz", ".tar.gz", ".tar")
SKIPPED = {".git", ".venv", ".apt", ".heroku", "node_modules"}
# The members of package.json that name packages.
SOURCES = re.compile(r"(dev|optional|peer)Dependencies|dependencies|overrides|resolutions|catalogs?")
# A range or tag, an alias, a member of the workspace, or a reference to another entry.
REGISTRY_PACKAGE = re.compile(r"(?!\.)[\w\s.^~<>=|*+-]*|(npm|jsr|workspace|catalog|runtime):.*|\$[\w@/.-]+")
LOCAL_ARCHIVE = re.compile(r"(?:file:)?((?!~)[\w@+./ -]+\.(?:tgz|tar\.gz|tar))")
YARN_PATCH = re.compile(r"patch:@?[^@]+@(?:npm(?::|%3A))?[\w.^~-]+#(?:optional!)?(?:~/)?[\w@+./-]+\.(?:patch|diff)(?:::.*)?")
# A repository or URL, in any of npm's spellings.
REMOTE_PACKAGE = re.compile(r"(git(\+(https?|ssh))?|github|gitlab|https?|gist|bitbucket):.*|git@.*|[\w-][\w.-]*/[\w.-]+(#.*)?")
# Packages name their binaries after the platform. Package managers only warn if they cannot download one.
PLATFORM_PACKAGE = re.compile(rf".*\blinux-{'arm64' if os.uname().machine == 'aarch64' else 'x64'}(-gnu|-glibc)?")
INSTALL_SCRIPTS = ("preinstall", "install", "postinstall")
PROJECT_SCRIPTS = (
    *INSTALL_SCRIPTS,
    *("prepublish", "preprepare", "prepare", "postprepare", "prepostinstall", "postpostinstall"),
    *("dependencies", "pnpm:devPreinstall"),
)
# Install scripts that only compile, download or check files in their own package, or print a message.
NATIVE_BUILD = re.compile(r"(node-gyp(-build[\w-]*)?|node-pre-gyp|prebuild-install|napi-postinstall)( [\w./=@ -]*)?")
SELF_CONTAINED = re.compile(
    r"@biomejs/biome|@firebase/util|@nestjs/core|@parcel/watcher|@prisma/engines|@scarf/scarf|@sentry/cli|@swc/core"
    r"|@tailwindcss/oxide|argon2|aws-sdk|bcrypt|better-sqlite3|canvas|core-js(-pure)?|cpu-features|es5-ext|esbuild"
    r"|nodemon|prisma|protobufjs|sharp|sqlite3|ssh2|unrs-resolver|vue-demi|workerd"
)


class NotReusableError(Exception):
    """The reason why the result of an install may depend on more than its known inputs."""


def read_manifest(path: Path) -> Manifest:
    try:
        manifest = json.loads(path.read_bytes())
    except (OSError, ValueError):
        return {}
    return manifest if isinstance(manifest, dict) else {}


def read_text(path: Path) -> str:
    return path.read_text(errors="replace")


def scripts_of(path: Path, manifest: Manifest, names: tuple[str, ...]) -> dict[str, str]:
    scripts = manifest.get("scripts")
    found = {name: str(scripts[name]) for name in names if isinstance(scripts, dict) and scripts.get(name)}
    if path.with_name("binding.gyp").exists():
        found.setdefault("install", "node-gyp rebuild")
    return found


def project_files(top: str) -> Iterator[Path]:
    """The files, the links to directories and the directories node_modules, relative to the current directory."""
    for directory, children, files in os.walk(os.path.relpath(top)):
        base = Path(os.path.relpath(directory))
        files += [child for child in children if child == "node_modules" or (base / child).is_symlink()]
        children[:] = [] if base.match("vendor/bundle") else sorted(set(children) - SKIPPED)
        yield from (base / name for name in sorted(files))


def deferred_scripts(manager: str, settings: str) -> list[str]:
    """The project's scripts that its package manager runs last, so that running them afterwards has the same result."""
    path = Path("package.json")
    scripts = scripts_of(path, read_manifest(path), INSTALL_SCRIPTS if manager == "berry" else PROJECT_SCRIPTS)
    if re.fullmatch(r"npx (-y |--yes )?only-allow \w+", scripts.get("preinstall", "")):
        del scripts["preinstall"]
    # Yarn 2 records which scripts have run, bun.lockb has a copy of them, and nested installs inherit options.
    can_defer = manager != "berry" and not os.path.exists("bun.lockb") and not re.search("(?i)ignore.?scripts", settings)
    for name, command in scripts.items():
        if not can_defer or name not in ("postinstall", "prepare") or re.search(r"\b(npm|pnpm|yarn|bun)\b", command):
            raise NotReusableError(f"package.json has the script {name}")
    return list(scripts)


def member_inputs(path: Path, manifest: Manifest) -> list[Path]:
    """The commands of a workspace member, which are linked only if they exist."""
    for name in scripts_of(path, manifest, PROJECT_SCRIPTS):
        raise NotReusableError(f"{path} has the script {name}")
    if '"bin"' in json.dumps(manifest.get("directories")):
        raise NotReusableError(f"{path} has directories.bin")
    commands = manifest.get("bin") or {}
    return [path.parent / str(file) for file in (commands.values() if isinstance(commands, dict) else [commands])]


def read_own_manifest(path: Path) -> Manifest:
    manifest = read_manifest(path)
    if not manifest and re.sub(r"\s", "", read_text(path)) != "{}":
        raise NotReusableError(f"{path} is not a JSON object")
    return manifest


def strings(value: object) -> Iterator[str]:
    if isinstance(value, dict):
        for inner in value.values():
            yield from strings(inner)
    elif isinstance(value, str):
        yield value


def manifest_specifiers(manifest: Manifest) -> Iterator[str]:
    # Bun also reads catalogs from the member workspaces.
    for table in (manifest, manifest.get("workspaces"), manifest.get("pnpm")):
        for name, value in table.items() if isinstance(table, dict) else []:
            if SOURCES.fullmatch(name) or name == "packageExtensions":
                yield from strings(value)


def yaml_specifiers(text: str, origin: Path) -> Iterator[str]:
    """The values of nested block mappings."""
    for line in filter(str.strip, text.split("\n")):
        entry = re.fullmatch(r"""\s*(?:"[^"]*"|'[^']*'|[^\s"'{\[*&][^{]*?):(?:\s+("[^"]*"|'[^']*'|[^\s{\[*&|>].*?))?\s*|\{\}""", line)
        if not entry:
            raise NotReusableError(f"{origin} has YAML that only the package manager can read")
        yield install_settings.unquote(entry[1] or "")


def package_files(specifier: str, directory: Path, is_locked: bool) -> list[Path]:
    """The local files that a dependency is installed from, except for patches."""
    if archive := LOCAL_ARCHIVE.fullmatch(specifier):
        if not (directory / archive[1]).is_dir():
            return [directory / archive[1]]
    # Yarn 1 takes any text for a directory, if that has a package.
    elif specifier and os.path.exists(directory / specifier / "package.json"):
        pass
    elif REGISTRY_PACKAGE.fullmatch(specifier) or YARN_PATCH.fullmatch(specifier):
        return []
    elif REMOTE_PACKAGE.fullmatch(specifier):
        if is_locked or re.search(r"#[0-9a-f]{40}$", specifier):
            return []
        raise NotReusableError("a package is from a repository or URL, and there is no lock file")
    # A URL of an unknown kind may have credentials.
    raise NotReusableError(f"{re.sub(r'//.*@', '//', specifier)} may be a local package")


def check_lock_files(locks: str) -> None:
    """Finds indirect dependencies on local directories."""
    for path in re.findall(r"""(?<![\w-])file:([^\s"',:(#][^"',:(#}\n]*)""", locks):
        if not path.strip().endswith(ARCHIVES):
            raise NotReusableError(f"{path.strip()} may be a local package")


def read_settings(files: list[Path], manifests: dict[Path, Manifest]) -> list[tuple[Path, str, str]]:
    """Each setting's file, name and value, if all of them are known."""
    settings = [(Path(variable), name, value) for variable, name, value in install_settings.from_variables()]
    for path in files:
        try:
            settings += [(path, name, value) for name, value in install_settings.from_file(path)]
        except (ValueError, AttributeError):
            raise NotReusableError(f"{path} has syntax that only the package manager can read") from None
    for path, manifest in manifests.items():
        if isinstance(pnpm := manifest.get("pnpm"), dict):
            settings += [(path, name, json.dumps(value, ensure_ascii=False)) for name, value in pnpm.items()]
        if '"injected": true' in json.dumps(manifest.get("dependenciesMeta")):
            settings.append((path, "injected", "true"))
    for path, name, value in settings:
        if not install_settings.is_known(name, value):
            raise NotReusableError(f"{path} sets {name.rpartition(':')[2]}, which may refer to other files")
    return settings


def inputs(manager: str, top: str) -> str:
    files = list(project_files(top))
    is_workspace = any(
        (path.name == "package.json" and "workspaces" in read_manifest(path))
        or (path.name == "pnpm-workspace.yaml" and re.search(r"packages\W*:", read_text(path)))
        for path in files
    )
    # Outside a workspace, subdirectories with a package.json are other projects.
    own = [path for path in files if is_workspace or set(path.parent.parts) <= {".."}]
    for path in own:
        if UNSAFE_FILES.fullmatch(path.name):
            raise NotReusableError(f"the project has {path}")
    own += [Path.home() / name for name in (".npmrc", ".yarnrc", ".yarnrc.yml", ".bunfig.toml")]
    own = [path for path in own if path.is_file()]
    found = [path for path in own if any(kind.fullmatch(path.name) for kind in (LOCKS, SETTINGS, OTHER_INPUTS))]

    manifests = {path: read_own_manifest(path) for path in own if path.name == "package.json"}
    settings = read_settings([path for path in own if SETTINGS.fullmatch(path.name)], manifests)
    locks = "\n".join(read_text(path) for path in own if LOCKS.fullmatch(path.name))
    specifiers = [(path, specifier) for path, manifest in manifests.items() for specifier in manifest_specifiers(manifest)]
    for path, name, value in settings:
        if path not in manifests and install_settings.PACKAGES.fullmatch(install_settings.normalize(name)):
            specifiers += [(path, specifier) for specifier in yaml_specifiers(value, path)]
    for path, specifier in specifiers:
        found += package_files(specifier, path.parent, bool(locks))
    check_lock_files(locks)
    scripts = deferred_scripts(manager, " ".join(name for _, name, _ in settings))

    # These name patches and Yarn's own program, which can be anywhere.
    mentions = "\n".join(
        [value for _, name, value in settings if install_settings.FILES.fullmatch(install_settings.normalize(name))]
        + [specifier for _, specifier in specifiers]
        + [file for manifest in manifests.values() for file in strings(manifest.get("patchedDependencies"))]
    )
    for path in files:
        is_mentioned = path.name in mentions or (path.name.endswith(ARCHIVES) and path.name in locks)
        # Bun's settings can use the variables of .env files.
        is_for_bun = manager == "bun" and path.name.startswith(".env")
        if is_mentioned or is_for_bun or {".yarn", "patches"} & set(path.parts):
            found.append(path)
        if is_workspace and path.is_dir():
            found += [path, path / "package.json"]
    for path, manifest in manifests.items():
        if path.parent != Path():
            found += member_inputs(path, manifest)
    variables = [f"{variable}={value}" for variable, _, value in install_settings.from_variables()]
    return " ".join(["key", digest(variables, found), *scripts])


def digest(variables: list[str], paths: list[Path]) -> str:
    entries = [
        (
            str(path),
            os.readlink(path) if path.is_symlink() else None,
            (path.stat().st_mode, hashlib.sha256(path.read_bytes()).hexdigest()) if path.is_file() else None,
        )
        for path in sorted(set(paths))
    ]
    return hashlib.sha256(json.dumps([variables, entries]).encode()).hexdigest()


def installed_packages(modules: Path) -> Iterator[Path]:
    for pattern in ("[!.@]*", "@*/*"):
        for package in modules.glob(pattern):
            if not package.is_symlink():
                yield package
                yield from installed_packages(package / "node_modules")
    for pattern in (".pnpm/*/node_modules", ".bun/*/node_modules", ".store/*/node_modules"):
        for inner in modules.glob(pattern):
            yield from installed_packages(inner)
    yield from modules.glob(".store/*/package")


def is_self_contained(name: str) -> bool:
    # Firebase takes its configuration from a file, unless the variable has the JSON itself.
    if name == "@firebase/util" and not (os.environ.get("FIREBASE_WEBAPP_CONFIG") or "{").startswith("{"):
        return False
    return bool(SELF_CONTAINED.fullmatch(name))


def check_installed() -> str:
    roots = list(Path().glob(".yarn/unplugged/*/node_modules"))
    for directory, children, _ in os.walk("."):
        if "node_modules" in children:
            roots.append(Path(directory, "node_modules"))
        children[:] = set(children) - SKIPPED - {".yarn"}
    names = set()
    installed = set()
    optional: set[str] = set()
    for package in (package for root in roots for package in installed_packages(root)):
        manifest = read_manifest(package / "package.json")
        name = str(manifest.get("name", package.name))
        installed |= {name, package.name, f"{package.parent.name}/{package.name}"}
        if isinstance(wanted := manifest.get("optionalDependencies"), dict):
            optional.update(filter(PLATFORM_PACKAGE.fullmatch, wanted))
        scripts = scripts_of(package / "package.json", manifest, INSTALL_SCRIPTS).values()
        commands = [command.strip() for script in scripts for command in re.split(r"\|\||&&", script)]
        if not is_self_contained(name) and not all(map(NATIVE_BUILD.fullmatch, commands)):
            names.add(name)
    if names:
        return f"the install scripts of these packages may depend on the project's files: {', '.join(sorted(names))}"
    if missing := optional - installed:
        return f"these optional packages are missing: {', '.join(sorted(missing))}"
    return ""


if sys.argv[1] == "installed":
    print(check_installed())
else:
    try:
        print(inputs(*sys.argv[2:]))
    except NotReusableError as reason:
        print("reinstall", ascii(str(reason))[1:-1])
