"""The WSGI application of a Django project without a Procfile. Like `runserver --insecure`, it serves static files."""

import importlib
import os
import runpy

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
from django.conf import settings
from django.contrib.staticfiles.handlers import StaticFilesHandler
from django.core.servers.basehttp import get_internal_wsgi_application
from django.http import Http404, HttpResponseNotModified
from django.views import static


class Handler(StaticFilesHandler):
    def serve(self, request):
        # Django would also accept a later date, but after a rollback the visitor's copy is newer than the file.
        cached = request.META.pop("HTTP_IF_MODIFIED_SINCE", None)
        response = self.serve_file(request)
        if cached and cached == response.get("Last-Modified"):
            response.close()
            response = HttpResponseNotModified()
        response["Cache-Control"] = "no-cache"
        return response

    def serve_file(self, request):
        try:
            return super().serve(request)
        except Http404:
            # Files with hashed names exist only where collectstatic wrote them.
            if not settings.STATIC_ROOT:
                raise
            return static.serve(request, self.file_path(request.path), settings.STATIC_ROOT)


if application is None:
    django.setup()
    application = get_internal_wsgi_application()
# The router forwards only requests for the app's own domains.
if not settings.ALLOWED_HOSTS:
    settings.ALLOWED_HOSTS = ["*"]
if "django.contrib.staticfiles" in settings.INSTALLED_APPS and settings.STATIC_URL:
    if not any("whitenoise" in name or "servestatic" in name for name in settings.MIDDLEWARE):
        application = Handler(application)
