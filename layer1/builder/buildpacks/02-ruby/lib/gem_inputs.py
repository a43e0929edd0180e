"""Finds what `bundle install` reads. Prints why its result must not be reused (or an empty line), then the files.

A Gemfile is a Ruby program. It is understood if all of its words are listed here, because none of them reads a file.
"""

import os
import re
from pathlib import Path

TOKEN = re.compile(
    r"""\s+|\#.*
    |(?P<include>eval_gemfile[ (]+(?P<quote>["'])(?P<included>[\w./-]+)(?P=quote)(?=[ )]*(\#.*)?$))
    |(?:file:\s*|:file\s*=>\s*|File\.read\()["'](?P<version_file>[\w./-]+)["']
    |(?::(?P<symbol_key>\w+)\s*=>|(?P<key>\w+):(?!:))
    |(?P<string>'[^'\\]*'|"(?:[^"\\\#]|\#(?![{$@])|\#\{\w+\})*")(?!:|\s*=>)
    |(?P<word>(?:Gem::)?[A-Za-z_]\w*[?!]?)
    |:\w+|\d+|%[iw](?:\[[\w\s./-]*\]|\([\w\s./-]*\))|[=!]~\s*/[\w|.()^$-]+/i?|&&|[(){}\[\],;.|!=<>]|\?\s|:\s""",
    re.VERBOSE | re.MULTILINE,
)
WORDS = re.compile(
    r"source|gem|group|platforms?|ruby|git_source|git|github|install_if|do|end|if|unless|elsif|else|then|and|or|not|true|false|nil"
    r"|RUBY_(VERSION|PLATFORM|ENGINE)|ENV|Gem|Gem::Version|new|ruby_version|win_platform\?|fetch|each|include\?|strip|chomp|to_[fis]"
)
KEYS = re.compile(
    r"require|groups?|platforms?|source|git|github|branch|tag|ref|submodules|glob|optional|install_if|force_ruby_platform"
    r"|engine(_version)?|patchlevel"
)
REMOTE = r"(?:(?:https?|ssh|git)://|[\w.-]+@[\w.-]+:)\S+"
LOCK_LINE = re.compile(rf"|GEM|GIT|PLATFORMS|DEPENDENCIES|CHECKSUMS|RUBY VERSION|BUNDLED WITH|  remote: {REMOTE}|  (?!remote:).*")
TOOL_VARIABLE = re.compile(r"BUNDLE_.*|RUBYGEMS_.*|RUBYOPT|RUBYLIB|GEMRC")
KNOWN_VARIABLE = re.compile(
    r"BUNDLE_(PATH|APP_CONFIG|WITH(OUT)?|ONLY|RETRY|JOBS|TIMEOUT|REDIRECT|GLOBAL_GEM_CACHE|VERSION|SILENCE_\w+|DEPLOYMENT|FROZEN|CLEAN"
    r"|BIN|FORCE_RUBY_PLATFORM|IGNORE_(MESSAGES|FUNDING_REQUESTS)\w*|DISABLE_\w+|NO_PRUNE|CACHE_ALL\w*|SSL_\w+|USER_AGENT)=.*"
    rf"|BUNDLE_MIRROR__\w+=({REMOTE}|\w+)"
    r"|BUNDLE_BUILD__\w+=(\s*--[\w-]+(=(/usr|/app/\.apt)/\S*|=-[WOf][\w=-]*)?)*"
    # The credentials for a host.
    r"|BUNDLE_(?!(MIRROR|BUILD|LOCAL|PATH)__)\w+__\w+=.*"
    r"|RUBYOPT=(\s*(-W\S*|--(enable-|disable-)?[yz]jit\S*|--(enable|disable)[=-]frozen-string-literal))*"
)
# Bundler prefers gems.rb to the Gemfile. Only an earlier step of the build can have written the settings.
UNREAD_FILES = ("vendor/bundle", "gems.rb", "~/.bundle/config", "~/.gemrc")


class NotReusableError(Exception):
    """The reason why the result of an install may depend on more than its known inputs."""


def check_gemfile(path: Path, files: list[Path], is_locked: bool) -> None:
    if any(path.samefile(file) for file in files if file.exists()):
        return
    files.append(path)
    text = path.read_text(encoding="utf-8-sig")
    variables = {*re.findall(r"(?m)^\s*(\w+) *=[^=~>]", text), *re.findall(r"\| *(\w+) *\|", text)}
    position = 0
    while position < len(text):
        token = TOKEN.match(text, position)
        if not token or not is_known(token, variables):
            line = text.count("\n", 0, position) + 1
            raise NotReusableError(f"line {line} of {path} has local gems, or code that may read other files")
        position = token.end()
        name = token["key"] or token["symbol_key"] or token["word"]
        if token["include"]:
            check_gemfile(path.parent / token["included"], files, is_locked)
        elif token["version_file"]:
            files += [Path(token["version_file"]), path.parent / token["version_file"]]
        elif not is_locked and name in ("git", "github"):
            raise NotReusableError("the Gemfile has gems from Git, and there is no Gemfile.lock")
        elif not is_locked and name == "source" and not re.match(r"""[ (]*["']https?://""", text[position:]):
            raise NotReusableError("the Gemfile may have local gems, and there is no Gemfile.lock")


def is_known(token: re.Match[str], variables: set[str]) -> bool:
    if key := token["key"] or token["symbol_key"]:
        return bool(KEYS.fullmatch(key))
    if word := token["word"]:
        is_method = token.string[: token.start()].endswith(".")
        return bool(WORDS.fullmatch(word)) or (word in variables and not is_method)
    # The builder adds all variables to the key, except for the commit.
    return "SOURCE_VERSION" not in (token["string"] or "")


def input_files() -> list[Path]:
    for name, value in sorted(os.environ.items()):
        if value and TOOL_VARIABLE.fullmatch(name) and not KNOWN_VARIABLE.fullmatch(f"{name}={value}"):
            raise NotReusableError(f"{name} is set")
    for name in UNREAD_FILES:
        if Path(name).expanduser().exists():
            raise NotReusableError(f"the project has {name}")
    lock = Path("Gemfile.lock")
    if lock.exists() and not all(map(LOCK_LINE.fullmatch, lock.read_text(encoding="utf-8-sig").splitlines())):
        raise NotReusableError("Gemfile.lock has local gems or plugins")
    files = [lock]
    check_gemfile(Path("Gemfile"), files, lock.exists())
    return files


if __name__ == "__main__":
    try:
        print("", *input_files(), sep="\n")
    except NotReusableError as reason:
        print(reason)
    except (OSError, ValueError):
        # Bundler reports what is wrong.
        print("the Gemfile or a file that it names is missing or invalid")
