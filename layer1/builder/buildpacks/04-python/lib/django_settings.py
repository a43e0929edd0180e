"""Prints facts about the module in DJANGO_SETTINGS_MODULE, one per line. It runs in the app's environment."""

import importlib
import os

# The settings may add a committed .env file to them.
variables = set(os.environ.values())
settings = importlib.import_module(os.environ["DJANGO_SETTINGS_MODULE"])
# The settings may have printed an unfinished line.
print()
key = str(getattr(settings, "SECRET_KEY", ""))
if key.startswith("django-insecure-") and key not in variables:
    print("generated-key")
for alias, database in getattr(settings, "DATABASES", {}).items():
    name = str(database.get("NAME") or ":memory:")
    is_file = ":memory:" not in name and "mode=memory" not in name
    if database.get("ENGINE", "").endswith(("sqlite3", "spatialite")) and is_file:
        path = name[len("file:") :].partition("?")[0] if name.startswith("file:") else name
        print("sqlite", "default" if alias == "default" else "other", os.path.abspath(path))
