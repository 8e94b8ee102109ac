"""The Django recipe of docs/consistency.md. Arguments: NAME "CAUSAL EVENTUAL"."""

# Django ships no type information.
# mypy: disable-error-code="import-untyped"

import sys
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.core.management import call_command
from django.db import InternalError, transaction
from django.db.models.expressions import RawSQL


def database(url: str) -> dict[str, object]:
    parts = urlsplit(url)
    return {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": parts.path[1:],
        "USER": parts.username,
        "PASSWORD": parts.password,
        "HOST": parts.hostname,
        "PORT": parts.port,
        "CONN_MAX_AGE": None,
    }


def main(causal: str, eventual: str) -> None:
    settings.configure(
        DATABASES={"default": database(causal), "eventual": database(eventual)},
        INSTALLED_APPS=["django.contrib.contenttypes"],
    )
    django.setup()
    call_command("migrate", verbosity=0)
    from django.contrib.contenttypes.models import ContentType

    rows = ContentType.objects.annotate(is_standby=RawSQL("pg_is_in_recovery()", []))
    at_standby = 0
    for number in range(20):
        row = rows.create(app_label="shop", model=str(number))
        at_standby += rows.get(pk=row.pk).is_standby
    print(f"{at_standby} of 20 reads after a write ran at a standby")
    assert at_standby > 0
    with transaction.atomic():
        assert not rows.first().is_standby
    assert rows.using("eventual").first().is_standby
    try:
        rows.using("eventual").create(app_label="shop", model="refused")
    except InternalError:
        return
    raise AssertionError("the eventual port accepted a write")


if __name__ == "__main__":
    main(*sys.argv[2].split())
