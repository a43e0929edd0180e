"""Reads rustup's file formats. HOST is this machine's target triple.

toolchain.py HOST request FILE                  prints the channel, then the extra components and targets (as rust-std@TARGET)
toolchain.py HOST release EXTRA... < MANIFEST   prints the version, then PATH=SHA256 of each archive to install
"""

import re
import sys
import tomllib

HOST = sys.argv[1]
# Builds have no use for these.
DEVELOPMENT_TOOLS = {"clippy", "rustfmt", "rust-analyzer", "rust-docs", "rust-analysis", "rls", "miri"}


def request(path: str) -> list[str]:
    text = open(path, encoding="utf-8", errors="replace").read().strip()
    if path.endswith(".toml") or "[" in text or "=" in text:
        try:
            toolchain = tomllib.loads(text).get("toolchain", {})
        except tomllib.TOMLDecodeError as error:
            sys.exit(f" !     {path} is not valid: {error}")
    else:
        toolchain = {"channel": text}
    if "path" in toolchain:
        sys.exit(f" !     {path}: a local toolchain cannot be used: replace path by channel")
    channel = str(toolchain.get("channel") or "stable")
    # A channel may end with the developer's platform.
    match = re.fullmatch(r"((stable|beta|nightly|\d+\.\d+(\.\d+)?)(-\d{4}-\d\d-\d\d)?)(-(x86_64|aarch64)-[\w-]+)?", channel)
    if not match:
        sys.exit(f' !     {path}: invalid channel "{channel}": expected stable, beta, nightly, nightly-YYYY-MM-DD or a version')
    extras = {name for name in toolchain.get("components", []) if name.removesuffix("-preview") not in DEVELOPMENT_TOOLS}
    extras |= {f"rust-std@{target}" for target in toolchain.get("targets", []) if target != HOST}
    return [match[1], *sorted(extras - {"rustc", "cargo", "rust-std"})]


def release(extras: list[str]) -> list[str]:
    manifest = tomllib.load(sys.stdin.buffer)
    if not manifest:
        return []
    version = manifest["pkg"]["rustc"]["version"].split()[0]
    if prerelease := re.search("nightly|beta", version):
        version = f"{prerelease[0]}.{manifest['date'].replace('-', '.')}"
    archives = []
    for wanted in ["rustc", "cargo", "rust-std", *extras]:
        name, _, target = wanted.partition("@")
        name = manifest.get("renames", {}).get(name, {}).get("to", name)
        targets = manifest["pkg"].get(name, {}).get("target", {})
        archive = targets.get(target or HOST) or targets.get("*") or {}
        if not archive.get("available"):
            sys.exit(f"Rust {version} has no {wanted.replace('@', ' for ')}: check the toolchain file")
        prefix = "xz_" if "xz_url" in archive else ""
        archives.append(f"{archive[prefix + 'url'].rpartition('/dist/')[2]}={archive[prefix + 'hash']}")
    return [version, *archives]


print(*(request(sys.argv[3]) if sys.argv[2] == "request" else release(sys.argv[3:])))
