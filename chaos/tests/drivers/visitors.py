"""Visitors of the site in blog/, until the file `stop` exists. Argument: REGION.

Prints a line for each request that has succeeded. Only a lost server, a deadlock or a
race for a constraint may fail a request; any other error ends the program.
"""

# Django ships no type information.
# mypy: disable-error-code="import-untyped, misc"

import itertools
import os
import random
import sys
import time
from pathlib import Path

import django
from django.contrib.auth import get_user_model
from django.db import Error, IntegrityError, OperationalError, connection
from django.test import Client

PASSWORD = "correct horse"
READ_ONLY = "25006"


def submit(browser: Client, page: str, **fields: str) -> bool:
    return bool(browser.post(page, fields).get("Location") == "/")


def visit(region: str, number: int) -> None:
    browser = Client()
    email = f"{number}@{region}.example"
    # Visitors of all regions want this name at the same time.
    popular = f"name{int(time.time()) // 3}"
    name = popular if number % 3 == 0 else f"{region}{number}"
    if submit(
        browser,
        "/signup",
        username=name,
        email=email,
        password1=PASSWORD,
        password2=PASSWORD,
    ):
        print("signup", email)
    user = random.choice(get_user_model().objects.order_by("-date_joined")[:10])
    if not submit(browser, "/login", username=user.username, password=PASSWORD):
        return
    print("login", user.email)
    title = f"Post-{region}-{number}"
    if submit(browser, "/publish", title=title, tag=popular):
        print("post", title)
    if number % 2 == 0:
        submit(browser, "/logout")


def is_expected(error: Error) -> bool:
    return (
        isinstance(error, (IntegrityError, OperationalError))
        or getattr(error.__cause__, "sqlstate", None) == READ_ONLY
        # The user has lost the name in the middle of the login. Django has no class for this.
        or "did not affect any rows" in str(error)
    )


def main(region: str) -> None:
    os.environ["DJANGO_SETTINGS_MODULE"] = "blog.settings"
    django.setup()
    for number in itertools.count():
        if Path("stop").exists():
            return
        try:
            visit(region, number)
        except Error as error:
            if not is_expected(error):
                raise
            print("failed", str(error).splitlines()[0])
            connection.close()
        time.sleep(0.3)


if __name__ == "__main__":
    main(sys.argv[1])
