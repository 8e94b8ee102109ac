"""Adds columns, fills one and makes it mandatory, in one transaction."""

# Django ships no type information.
# mypy: disable-error-code="import-untyped, misc"

from django.db import migrations, models
from django.db.models.functions import Now


class Migration(migrations.Migration):
    dependencies = (("blog", "0001_initial"),)
    operations = (
        migrations.AddField("post", "created", models.DateTimeField(db_default=Now())),
        migrations.AddField("post", "slug", models.TextField(null=True, db_default="")),
        migrations.RunSQL("UPDATE blog_post SET slug = lower(title)"),
        migrations.AlterField("post", "slug", models.TextField(db_default="")),
        migrations.RemoveField("post", "draft"),
    )
