"""A Django site in one file: settings, views and their URLs."""

from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import JsonResponse
from django.urls import path
from django.utils.deprecation import MiddlewareMixin

from trio_gossip import UnavailableError, start_member


def get_cluster():
    """Return this process's member, which the first call starts."""
    return start_member(bind="127.0.0.1", cluster="shop", env=True)


def shorten(_request, text):
    try:
        short = get_cluster().ask_any_json("role=worker", "shorten", text, timeout=5)
    except UnavailableError:
        return JsonResponse({"detail": "no worker is available"}, status=503)
    return JsonResponse({"short": short})


def get_flag(_request, name):
    return JsonResponse({name: get_cluster().shared.get_json(f"flag/{name}")})


class UnavailableMiddleware(MiddlewareMixin):
    def process_exception(self, _request, error):
        if isinstance(error, UnavailableError):
            return JsonResponse({"detail": "try again later"}, status=503)
        return None


urlpatterns = [path("shorten/<text>", shorten), path("flags/<name>", get_flag)]
settings.configure(
    ROOT_URLCONF=__name__,
    ALLOWED_HOSTS=["127.0.0.1"],
    MIDDLEWARE=[f"{__name__}.UnavailableMiddleware"],
)
application = get_wsgi_application()
