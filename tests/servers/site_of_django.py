"""Settings and pages of a site of Django."""

import programs
from django.http import HttpResponse
from django.urls import path

from trio_gossip import start_member


def index(request):
    """A member from its first request on."""
    start_member(**programs.arguments())
    return HttpResponse()


DEBUG = True
ROOT_URLCONF = "site_of_django"
SECRET_KEY = "only for tests"
urlpatterns = [path("", index)]
