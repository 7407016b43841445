"""Settings and views of a Django site."""

import programs
from django.http import HttpResponse
from django.urls import path

from trio_gossip import start_member


def index(request):
    """Serve a request, starting the member on the first request."""
    start_member(**programs.arguments())
    return HttpResponse()


DEBUG = True
ROOT_URLCONF = "site_of_django"
SECRET_KEY = "only for tests"
urlpatterns = [path("", index)]
