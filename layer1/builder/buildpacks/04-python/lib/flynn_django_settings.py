"""Replaces the settings that Django generates for development, after Django has read the project's.

Every Python process of the app loads this module at startup, through a .pth file, so servers, workers and commands
agree on the key.
"""

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# Whether Django itself must serve the static files, as it does in development.
serves_static_files = False
# The settings may add a committed .env file to os.environ, which is meant for development too.
VARIABLES = dict(os.environ)


def is_generated_key(key: object) -> bool:
    return isinstance(key, str) and key.startswith("django-insecure-") and key not in VARIABLES.values()


def is_debug_requested() -> bool:
    return any(VARIABLES.get(name, "").lower() in ("1", "true", "yes", "on") for name in ("DEBUG", "DJANGO_DEBUG"))


def turn_debug_off(settings: "Any") -> None:
    settings.DEBUG = False
    # Without DEBUG, Django would only send errors by mail, and WhiteNoise would only serve collected files.
    __import__("django.utils.log", fromlist=["DEFAULT_LOGGING"]).DEFAULT_LOGGING["handlers"]["console"]["filters"] = []
    for name in ("WHITENOISE_USE_FINDERS", "SERVESTATIC_USE_FINDERS"):
        setattr(settings, name, getattr(settings, name, True))


def add_static_files(settings: "Any") -> None:
    has_server = any("whitenoise" in name or "servestatic" in name for name in settings.MIDDLEWARE)
    if "django.contrib.staticfiles" in settings.INSTALLED_APPS and settings.STATIC_URL and not has_server:
        settings.MIDDLEWARE = ["flynn_django_static.StaticFilesMiddleware", *settings.MIDDLEWARE]


def adjust(settings: "Any") -> None:
    has_unwanted_debug = settings.DEBUG and not is_debug_requested()
    if has_unwanted_debug:
        turn_debug_off(settings)
    if has_unwanted_debug or serves_static_files:
        add_static_files(settings)
    if is_generated_key(settings.SECRET_KEY) and VARIABLES.get("DJANGO_SECRET_KEY"):
        settings.SECRET_KEY = VARIABLES["DJANGO_SECRET_KEY"]
    # The router forwards only requests for the app's own domains.
    if not settings.ALLOWED_HOSTS:
        settings.ALLOWED_HOSTS = ["*"]


def patch(conf: "Any") -> None:
    read = conf.Settings.__init__
    configure = conf.LazySettings.configure

    def read_and_adjust(settings: "Any", *args: object, **kwargs: object) -> None:
        read(settings, *args, **kwargs)
        adjust(settings)

    def configure_and_adjust(settings: "Any", *args: object, **kwargs: object) -> None:
        configure(settings, *args, **kwargs)
        adjust(settings._wrapped)

    conf.Settings.__init__ = read_and_adjust
    conf.LazySettings.configure = configure_and_adjust


class ImportHook:
    """Patches django.conf as soon as another finder's loader has run it."""

    is_searching = False

    def find_spec(self, name: str, _path: object = None, _target: object = None) -> "Any":
        if name != "django.conf" or self.is_searching:
            return None
        import importlib.util

        self.is_searching = True
        try:
            spec: Any = importlib.util.find_spec(name)
        finally:
            self.is_searching = False
        if spec:
            run = spec.loader.exec_module

            def run_and_patch(module: "Any") -> None:
                run(module)
                if module.__name__ == name:
                    patch(module)

            spec.loader.exec_module = run_and_patch
        return spec


def install() -> None:
    sys.meta_path.insert(0, ImportHook())
