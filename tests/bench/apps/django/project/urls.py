import pandas as pd  # type: ignore[import-not-found, import-untyped, unused-ignore]
from django.http import HttpRequest, HttpResponse  # type: ignore[import-not-found]
from django.urls import path  # type: ignore[import-not-found]


def index(_request: HttpRequest) -> HttpResponse:
    return HttpResponse(f"Hello from Django and pandas {pd.__version__}\n")


urlpatterns = [path("", index)]
