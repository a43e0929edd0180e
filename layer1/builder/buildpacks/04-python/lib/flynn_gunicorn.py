"""Gives gunicorn threads, unless the app chooses a worker class or threads itself.

gunicorn's default worker serves one request at a time, so one slow visitor blocks it. An option or GUNICORN_CMD_ARGS
would override the app's configuration file, so this module changes the settings after gunicorn has read all of them.
Every Python process of the app loads it at startup, through a .pth file, so it avoids imports.
"""

import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# A worker accepts connections even if it has no free thread, so each one needs more than ten for ten slow visitors.
THREADS = 12
# Threads enable keep-alive. The router closes idle connections after 90 s; if gunicorn were first, a POST could fail.
KEEPALIVE_SECONDS = 95


def add_defaults(application_class: "Any") -> None:
    load_config = application_class.load_config

    def load_config_with_defaults(application: "Any") -> None:
        config = application.cfg
        set_value = config.set
        chosen = set()

        def record(name: str, value: object) -> None:
            chosen.add(name)
            set_value(name, value)

        config.set = record
        load_config(application)
        config.set = set_value

        if not chosen & {"threads", "worker_class"}:
            config.set("threads", THREADS)
            if "keepalive" not in chosen:
                # Before version 24, a worker that restarts drops the requests on its idle connections.
                drops_requests = config.max_requests > 0 and sys.modules["gunicorn"].version_info < (24,)
                config.set("keepalive", 0 if drops_requests else KEEPALIVE_SECONDS)

    application_class.load_config = load_config_with_defaults


class ImportHook:
    """Waits for the module of gunicorn's command, and leaves importing it to the other finders."""

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> None:
        if name == "gunicorn.app.wsgiapp":
            add_defaults(__import__("gunicorn.app.base", fromlist=["Application"]).Application)


sys.meta_path.insert(0, ImportHook())
