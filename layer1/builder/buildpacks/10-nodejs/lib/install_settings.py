"""The settings of npm, pnpm, Yarn and Bun with which an install reads only the files that reuse.py knows."""

import os
import re
from collections.abc import Iterator
from pathlib import Path

import tomllib

# All spellings of a name are the same in lowercase and without dashes and underscores.
CONNECTION = (
    r".*(registry|token|username|password)|auth|email|alwaysauth|ca|cafile|cert|certfile|key|keyfile|(enable)?strictssl|(https?|no)?proxy"
    r"|fetch\w+|(network|http)(timeout|retry|concurrency)|maxsockets|childconcurrency|prefer(offline|online)|unsafehttpwhitelist"
    r"|npm(registryserver|registries|scopes|alwaysauth|authident|publish\w+)|registries|scopes|networksettings|httpscafilepath"
)
OUTPUT = (
    r"loglevel|progress|color|fund|audit\w*|updatenotifier|reporter|usestderr|logfilters|telemetry|yes|lastupdatecheck"
    r"|disableselfupdatecheck|enable(telemetry|progressbars|colors|inlinebuilds|tips|hyperlinks|timers|messagenames)"
)
OTHER_COMMANDS = (
    r"save\w*|exact|defaultsemverrangeprefix|access|provenance|message|tagversionprefix|(sign)?git(tag\w*|checks)|publishbranch|init\w+"
    r"|changeset\w+|updateconfig|catalogmode|cleanupunusedcatalogs|verifydepsbeforerun|enableprepostscripts|shellemulator|workspaceconcurrency"
)
VERSIONS = (
    r"legacypeerdeps|strictpeer(deps|dependencies)|autoinstallpeers|peerdependencyrules|resolvepeersfromworkspaceroot|force|before"
    r"|(prefer)?dedupe\w*|resolutionmode|min(imum)?releaseage\w*|npmminimalagegate|npmpreapprovedpackages|trustpolicy\w*|blockexoticsubdeps"
    r"|(prefer)?frozenlockfile|purelockfile|(package)?lock(file(version|includetarballurl)?)?|omitlockfileregistryresolved"
    r"|enable(immutableinstalls|hardenedmode)|checksumbehavior|enginestrict|ignoreengines|packagemanagerstrict\w*|managepackagemanagerversions"
    r"|runtime|(use)?nodeversion|production|omit|include|dev|optional|peer|ignoreoptional|ignoredoptionaldependencies|supportedarchitectures"
    r"|alloweddeprecatedversions|allow(git|remote)|approvedgitrepositories|auto"
)
LAYOUT = (
    r"(node)?linker|(shamefully|public)?hoist\w*|installstrategy|symlink|packageimportmethod|nm(mode|hoistinglimits|selfreferences)"
    r"|pnp(mode|fallbackmode|enableesmloader)|compressionlevel|packages|(link|prefer)workspacepackages|sharedworkspacelockfile"
    r"|(ignore|include)workspaceroot(check)?|workspacesexperimental|recursiveinstall|enabletransparentworkspaces"
)
SCRIPTS = (
    r"(ignore|enable|foreground|allow)scripts|(only|never|ignored)builtdependencies|(dangerously)?allow(all)?builds|strictdepbuilds"
    r"|unsafeperm|buildfromsource|sideeffectscache|allowunusedpatches"
)
# The buildpack's variables take precedence over these.
DIRECTORIES = r"cache|storedir|nodedir|prefix|enableglobalcache"
# reuse.py checks the packages in the values of these, and adds the files to the key.
PACKAGES = re.compile(r"overrides|catalogs?|packageextensions")
FILES = re.compile(r"patcheddependencies|yarnpath")
PLAIN = re.compile(f"{CONNECTION}|{OUTPUT}|{OTHER_COMMANDS}|{VERSIONS}|{LAYOUT}|{SCRIPTS}|{DIRECTORIES}|{PACKAGES.pattern}|{FILES.pattern}")
# Settings that are known only with certain values.
RESTRICTED = re.compile(
    r".*(mirror|site|host|url)=https?://\S+"
    r"|nodeoptions=(\s*--(?!require|import|[\w-]*(loader|file))[\w-]+(=\w+)?)*"
    r"|plugins=(\s*-?\s*(checksum: \w+|spec: \S+"
    r"""|path: ["']?\.yarn/plugins/@yarnpkg/plugin-(constraints|interactive-tools|stage|typescript|version|workspace-tools)\.c?js["']?))*"""
)
VARIABLE = re.compile(r"(?:p?npm_config|yarn|bun_(?:config|install))_(.+)", re.IGNORECASE)


def normalize(name: str) -> str:
    # Remove the scope or registry of `@scope:registry` and `//host/:_authToken`, and the command of `--install.name`.
    return re.sub(r"[-_]|\[\]$", "", re.sub(r"^[@/].*:|^--[a-z*]+\.", "", name)).lower()


def is_known(name: str, value: str) -> bool:
    name = normalize(name)
    # Packages that are left in Yarn's global cache would be outside the layer.
    if name == "enableglobalcache":
        return not re.fullmatch("true|1", os.environ.get("YARN_ENABLE_GLOBAL_CACHE", ""))
    return bool(PLAIN.fullmatch(name) or RESTRICTED.fullmatch(f"{name}={value}"))


def unquote(text: str) -> str:
    return text.strip().strip("\"'")


def from_variables() -> Iterator[tuple[str, str, str]]:
    """The name of each variable, and its setting and value."""
    for name, value in sorted(os.environ.items()):
        if setting := VARIABLE.fullmatch(name):
            yield name, setting[1], value


def from_file(path: Path) -> list[tuple[str, str]]:
    """The top-level settings with the text of their values. Raises ValueError for syntax that is not supported."""
    text = path.read_text(encoding="utf-8-sig")
    if path.suffix == ".toml":
        # Bun's other tables are for running and testing code.
        return [(name, str(value)) for name, value in tomllib.loads(text).get("install", {}).items()]
    if path.suffix in (".yml", ".yaml"):
        # An entry continues up to the next line that has neither indentation nor a dash.
        entries = re.split(r"\n(?=[^\s-])", re.sub(r"(?m)(^|[ \t])#.*|\A---$", "", text))
        pattern = r"""["']?([\w-]+)["']?:([^\\]*)"""
    else:
        entries = [line.strip() for line in re.sub(r"(?m)^\s*[#;].*", "", text).split("\n")]
        pattern = r"([^\s=]+)\s*=?(.*)" if path.name == ".npmrc" else r'"?([^\s"]+)"?\s(.*)'
    settings = []
    for entry in filter(str.strip, entries):
        setting = re.fullmatch(pattern, entry)
        if not setting:
            raise ValueError(path)
        settings.append((setting[1], unquote(setting[2])))
    return settings
