"""A Django site for sessions_test.go, which keeps its sessions in Redis."""
import os

from django.conf import settings
from django.core.cache import cache
from django.core.wsgi import get_wsgi_application
from django.http import HttpRequest, HttpResponse
from django.urls import path

settings.configure(
    ALLOWED_HOSTS=["*"],
    ROOT_URLCONF=__name__,
    SECRET_KEY="test",
    MIDDLEWARE=["django.contrib.sessions.middleware.SessionMiddleware"],
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    CACHES={"default": {"BACKEND": "django_redis.cache.RedisCache", "LOCATION": os.environ["CACHE_URL"]}},
)


def login(request: HttpRequest, user: str) -> HttpResponse:
    request.session["user"] = user
    return HttpResponse()


def logout(request: HttpRequest) -> HttpResponse:
    request.session.flush()
    return HttpResponse()


def whoami(request: HttpRequest) -> HttpResponse:
    return HttpResponse(request.session.get("user", ""))


urlpatterns = [path("login/<user>", login), path("logout", logout), path("whoami", whoami)]
application = get_wsgi_application()
cache.client  # imports the library before gunicorn forks
