"""Each view redirects if it has succeeded."""

# Django ships no type information.
# mypy: disable-error-code="import-untyped, misc"

from django.contrib.auth.decorators import login_required
from django.contrib.auth.forms import UserCreationForm
from django.contrib.auth.views import LoginView, LogoutView
from django.db import transaction
from django.http import HttpRequest, HttpResponse, HttpResponseRedirect
from django.urls import path

from .models import Post, Tag


class SignupForm(UserCreationForm):
    class Meta(UserCreationForm.Meta):
        fields = ("username", "email")


def signup(request: HttpRequest) -> HttpResponse:
    form = SignupForm(request.POST)
    if not form.is_valid():
        return HttpResponse(form.errors.as_text())
    form.save()
    return HttpResponseRedirect("/")


def publish(request: HttpRequest) -> HttpResponse:
    with transaction.atomic():
        post = Post.objects.create(author=request.user, title=request.POST["title"])
        post.tags.add(Tag.objects.get_or_create(name=request.POST["tag"])[0])
    return HttpResponseRedirect("/")


urlpatterns = [
    path("signup", signup),
    path("login", LoginView.as_view(next_page="/")),
    path("logout", LogoutView.as_view(next_page="/")),
    path("publish", login_required(publish)),
]
