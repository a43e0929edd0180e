"""The WSGI application of a Django project without a Procfile. It also serves the static files."""

import importlib
import os
import runpy

import flynn_django_settings

flynn_django_settings.serves_static_files = True

application = None
if "@WSGI@":
    application = importlib.import_module("@WSGI@").application
elif "@SETTINGS@":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "@SETTINGS@")
elif "DJANGO_SETTINGS_MODULE" not in os.environ:
    # manage.py computes the name of the settings, so run it without its command.
    from unittest import mock

    with mock.patch("django.core.management.execute_from_command_line"):
        runpy.run_path("manage.py", run_name="__main__")

import django
from django.core.servers.basehttp import get_internal_wsgi_application

if application is None:
    django.setup()
    application = get_internal_wsgi_application()
