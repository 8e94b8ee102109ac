"""The models of the running release. Migrations after the first prepare the next one."""

# Django ships no type information.
# mypy: disable-error-code="import-untyped, misc"

from django.db import models


class Tag(models.Model):
    name = models.CharField(max_length=40, unique=True)


class Post(models.Model):
    author = models.ForeignKey("auth.User", models.CASCADE)
    title = models.CharField(max_length=40)
    tags = models.ManyToManyField(Tag)
