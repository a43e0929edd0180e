#!/usr/bin/env python3
"""Compares the crate compose-file with `docker-compose config` on every project below a directory.

Build the example first: cargo build --example compose-config. Nothing needs a Docker daemon.
The exit status is 1 if a result differs, or if only one of the two programs accepts a project.
"""

import argparse
import collections
import json
import os
import posixpath
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

PACKAGE = ("docker-compose-5.5.1-hfc2019e_0", "3e0d851dd1a79de75ae7b07d4821179dac2724d870a76b207a6832670bec1bc0")
NAMES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
VARIANTS = {
    "original": lambda data: data,
    "bom": lambda data: b"\xef\xbb\xbf" + data.removeprefix(b"\xef\xbb\xbf"),
    "crlf": lambda data: re.sub(rb"\r?\n", b"\r\n", data),
}
PLAIN_KEYS = (
    "image", "platform", "pull_policy", "entrypoint", "command", "user", "working_dir", "container_name",
    "hostname", "restart", "stop_signal", "network_mode",
)
CONDITIONS = {
    "service_started": "Started",
    "service_healthy": "Healthy",
    "service_completed_successfully": "CompletedSuccessfully",
}


def seconds(text):
    units = {"h": 3600, "m": 60, "s": 1, "ms": 1e-3, "µs": 1e-6, "ns": 1e-9}
    return text and round(sum(float(n) * units[unit] for n, unit in re.findall(r"([\d.]+)([^\d.]+)", text)), 9)


def limit(value, scale=1):
    return round(float(value) * scale) if value and float(value) > 0 else None


def number(value, base=10):
    return int(value, base) if isinstance(value, str) else value


def port_range(text):
    return [int(part) for part in (text.split("-") * 2)[:2]] if text and text != "0" else None


def relative(path, directory):
    """Docker prints absolute paths. The project is deep in its scratch directory, so `..` stays in there."""
    if path.startswith(str(directory.parents[3])):
        return os.path.relpath(path, directory)
    return re.sub("^/HOME", "~", posixpath.normpath(path)) if path.startswith("/") else path


def convert_volume(volume, directory):
    kind, source = volume["type"], volume.get("source")
    options = volume.get(kind, {})
    if kind == "volume":
        source = [source, options.get("subpath"), options.get("nocopy", False)] if source else []
    elif kind == "tmpfs":
        source = [limit(options.get("size")), options.get("mode")]
    else:
        source = [relative(source, directory) if kind == "bind" else source]
    return [[kind, *source], volume["target"], volume.get("read_only", False)]


def convert_tmpfs(text):
    target, _, options = text.partition(":")
    options = dict(option.partition("=")[::2] for option in options.split(","))
    size = re.fullmatch(r"(\d+)([kmg]?)b?", options.get("size", "").lower())
    size = size and int(size[1]) * 1024 ** " kmg".index(size[2] or " ")
    return [["tmpfs", size, number(options.get("mode"), 8)], posixpath.normpath(target), "ro" in options]


def convert_file(file, directory):
    target = posixpath.join(directory, file.get("target", file["source"]))
    return [file["source"], target, number(file.get("uid")), number(file.get("gid")), number(file.get("mode"), 8)]


def convert_healthcheck(check):
    kind, *words = check.get("test") or [None]
    return {
        "disabled": check.get("disable", False) or kind == "NONE",
        "retries": check.get("retries"),
        "test": [kind, words] if kind not in (None, "NONE") else None,
        "times": [seconds(check.get(key)) for key in ("interval", "timeout", "start_period", "start_interval")],
    }


def convert_deploy(service, deploy):
    resources = deploy.pop("resources", {})
    limits, reserved = resources.get("limits", {}), resources.get("reservations", {})
    return {
        "replicas": service.pop("scale", deploy.pop("replicas", None)),
        "restart_condition": deploy.get("restart_policy", {}).pop("condition", None),
        "limits": [
            limit(service.pop("cpus", limits.get("cpus")), 1000),
            limit(service.pop("mem_limit", limits.get("memory"))),
            limit(service.pop("pids_limit", limits.get("pids"))),
        ],
        "reservations": [
            limit(reserved.get("cpus"), 1000),
            limit(service.pop("mem_reservation", reserved.get("memory"))),
            None,
        ],
    }


def convert_service(service, directory):
    """Converts Docker's form to the example's. The keys that remain must be among the model's other keys."""
    take = service.pop
    deploy, build = take("deploy", {}), take("build", {})
    result = {key: take(key, None) for key in PLAIN_KEYS} | convert_deploy(service, deploy)
    exposed = []
    for ports, _, protocol in (text.partition("/") for text in take("expose", []) if text):
        first, last = port_range(ports.split(":")[-1])
        exposed += [(port, protocol or "tcp") for port in range(first, last + 1)]
    take("label_file", None)
    result |= {
        "environment": {name: value for name, value in take("environment", {}).items() if value is not None},
        "labels": take("labels", {}),
        "profiles": take("profiles", []),
        "stop_grace_period": seconds(take("stop_grace_period", None)),
        "shm_size": limit(take("shm_size", None)),
        "links": [(link.split(":") * 2)[:2] for link in take("links", [])],
        "networks": {name: (value or {}).get("aliases", []) for name, value in take("networks", {}).items()},
        "ulimits": {
            name: [value.get("soft", 0), value.get("hard", 0)] if isinstance(value, dict) else [value, value]
            for name, value in take("ulimits", {}).items()
        },
        "ports": [
            [p.get("host_ip"), port_range(p.get("published")), p["target"], p["protocol"], p.get("app_protocol")]
            for p in take("ports", [])
        ],
        "expose": [list(port) for port in dict.fromkeys(exposed)],
        "mounts": [convert_volume(volume, directory) for volume in take("volumes", [])]
        + [convert_tmpfs(text) for text in take("tmpfs", [])],
        "secrets": [convert_file(file, "/run/secrets") for file in take("secrets", [])],
        "configs": [convert_file(file, "/") for file in take("configs", [])],
        "depends_on": {
            name: [CONDITIONS[value["condition"]], value.get("restart", False), value["required"]]
            for name, value in take("depends_on", {}).items()
        },
        "healthcheck": convert_healthcheck(take("healthcheck")) if "healthcheck" in service else None,
        "build": None,
    }
    if build:
        result["build"] = {key: build.pop(key, None) for key in ("dockerfile", "dockerfile_inline", "target")}
        result["build"] |= {"context": relative(build.pop("context"), directory), "args": build.pop("args", {})}
    nested = [f"{key}.{name}" for key, rest in (("deploy", deploy), ("build", build)) for name in rest if rest[name]]
    return result | {"other": [*service, *nested]}


def convert_resource(resource, section, default_names, directory):
    name = resource.pop("name")
    result = {"name": None if name in default_names else name}
    if section in ("volumes", "networks"):
        defaults = {"external": False, "driver": None, "driver_opts": {}}
        result |= {key: resource.pop(key, default) for key, default in defaults.items()}
    else:
        kind = next(key for key in ("file", "environment", "external", "content") if key in resource)
        value = resource.pop(kind)
        result["source"] = [kind, relative(value, directory) if kind == "file" else value]
    return result | {"other": [key for key, value in resource.items() if value]}


def differences(ours, docker, path):
    if path.endswith(".other"):
        seen = {".".join(key.split(".")[:depth]) for key in ours for depth in (1, 2)}
        yield from (f"{path}: {key} is lost" for key in docker if key not in seen and not key.startswith("x-"))
    elif isinstance(ours, dict) and isinstance(docker, dict):
        for key in sorted(ours.keys() | docker.keys()):
            yield from differences(ours.get(key, "(absent)"), docker.get(key, "(absent)"), f"{path}.{key}")
    elif ours != docker:
        yield f"{path}: ours {ours!r}, Docker's {docker!r}"


def compare(ours, docker, directory):
    # Docker prints optional dependencies on disabled services, and skips them only when it runs.
    for service in docker["services"].values():
        service["depends_on"] = {name: d for name, d in service.get("depends_on", {}).items() if name in docker["services"]}
    expected = {"name": docker["name"]}
    expected["services"] = {name: convert_service(s, directory) for name, s in docker["services"].items()}
    for section in ("volumes", "networks", "secrets", "configs"):
        expected[section] = {}
        for key, resource in docker.get(section, {}).items():
            defaults = (key, f"{docker['name']}_{key}")
            expected[section][key] = convert_resource(resource, section, defaults, directory)
            if ours[section].get(key, {}).get("name") in defaults:
                ours[section][key]["name"] = None
    return list(differences(ours, expected, ""))


def check(project, variant, programs, scratch):
    """Returns the outcome and its details. A project is a directory or a single file."""
    directory = scratch / "a/b/c" / project.stem
    if project.is_dir():
        shutil.copytree(project, directory, symlinks=True)
    else:
        directory.mkdir(parents=True)
        shutil.copy(project, directory / NAMES[0])
    # Catalogues expect their platform to create this file.
    if not os.path.lexists(directory / ".env"):
        (directory / ".env").touch()
    for file in directory.rglob("*"):
        if file.is_file() and not file.is_symlink() and re.search(r"\.(ya?ml|env)$", file.name):
            file.write_bytes(VARIANTS[variant](file.read_bytes()))
    options = {"cwd": directory, "capture_output": True, "text": True, "timeout": 60}
    environment = {"HOME": "/HOME", "PWD": ".", "DOCKER_CONFIG": str(scratch), "GOMAXPROCS": "1"}
    environment["DOCKER_HOST"] = f"unix://{scratch}/no-daemon"
    ours, docker = (subprocess.run(command, env=environment, check=False, **options) for command in programs)
    refusals = [run.stderr.strip().splitlines()[-1] for run in (ours, docker) if run.returncode]
    if ours.returncode not in (0, 1):
        return "crash", [ours.stderr]
    if len(refusals) == 2:
        return "both refuse", refusals
    if refusals:
        return "only we refuse" if ours.returncode else "only Docker refuses", refusals
    # Docker escapes its output so that it can be read again.
    found = compare(json.loads(ours.stdout), json.loads(docker.stdout.replace("$$", "$")), directory)
    return "different" if found else "equal", found


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("example", type=Path, help="the program compose-config")
    parser.add_argument("directory", type=Path)
    parser.add_argument("--files", action="store_true", help="each YAML file in the directory is a project")
    parser.add_argument("--variant", action="append", choices=VARIANTS, help="how files are saved (default: all)")
    parser.add_argument("--valid", action="store_true", help="also fail if both programs refuse a project")
    arguments = parser.parse_args()
    download = [Path(__file__).with_name("conda-tool"), "docker-compose", *PACKAGE]
    docker = subprocess.check_output(download, text=True).strip()
    programs = [arguments.example.resolve()], [docker, "config", "--format", "json"]
    if arguments.files:
        projects = set(arguments.directory.glob("*.y*ml"))
    else:
        projects = {file.parent for name in NAMES for file in arguments.directory.rglob(name)}
    accepted = {"equal"} if arguments.valid else {"equal", "both refuse"}
    failed = not projects
    for variant in arguments.variant or VARIANTS:
        counts = collections.Counter()
        for project in sorted(projects):
            with tempfile.TemporaryDirectory() as scratch:
                outcome, details = check(project, variant, programs, Path(scratch).resolve())
            counts[outcome] += 1
            for detail in details:
                print(f"{project} ({variant}): {outcome}: {detail}", flush=True)
        print(f"{variant}: {len(projects)} projects: {dict(counts)}", flush=True)
        failed |= not counts.keys() <= accepted
    return int(failed)


if __name__ == "__main__":
    sys.exit(main())
