"""Prints facts about the module in DJANGO_SETTINGS_MODULE, one per line. It runs in the app's environment."""

import importlib
import os

settings = importlib.import_module(os.environ["DJANGO_SETTINGS_MODULE"])
# The settings may have printed an unfinished line.
print()
if str(getattr(settings, "SECRET_KEY", "")).startswith("django-insecure-"):
    print("generated-key")
database = getattr(settings, "DATABASES", {}).get("default", {})
name = str(database.get("NAME") or ":memory:")
if database.get("ENGINE", "").endswith(("sqlite3", "spatialite")) and ":memory:" not in name:
    print("sqlite", os.path.abspath(name))
