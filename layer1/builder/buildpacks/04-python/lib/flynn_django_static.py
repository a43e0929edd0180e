"""Serves a Django project's static files without DEBUG, like `runserver --insecure`."""

from typing import Any

from django.conf import settings  # type: ignore[import-not-found]
from django.contrib.staticfiles import views  # type: ignore[import-not-found]
from django.http import (  # type: ignore[import-not-found]
    Http404,
    HttpResponseNotModified,
)
from django.utils.deprecation import MiddlewareMixin  # type: ignore[import-not-found]
from django.views import static  # type: ignore[import-not-found]


def serve_file(request: Any, path: str) -> Any:
    try:
        return views.serve(request, path, insecure=True)
    except Http404:
        # Files with hashed names exist only where collectstatic wrote them.
        if not settings.STATIC_ROOT:
            raise
        return static.serve(request, path, settings.STATIC_ROOT)


class StaticFilesMiddleware(MiddlewareMixin):  # type: ignore[misc]
    def process_request(self, request: Any) -> Any:
        if not request.path.startswith(settings.STATIC_URL):
            return None
        # Django would also accept a later date, but after a rollback the visitor's copy is newer than the file.
        cached = request.META.pop("HTTP_IF_MODIFIED_SINCE", None)
        try:
            response = serve_file(request, request.path[len(settings.STATIC_URL) :])
        except Http404:
            return None
        if cached and cached == response.get("Last-Modified"):
            response.close()
            response = HttpResponseNotModified()
        response["Cache-Control"] = "no-cache"
        return response
