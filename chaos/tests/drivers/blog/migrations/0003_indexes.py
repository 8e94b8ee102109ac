"""Changes a type, and adds constraints and an index, outside a transaction."""

# Django ships no type information.
# mypy: disable-error-code="import-untyped, misc"

from django.contrib.postgres.operations import AddIndexConcurrently
from django.db import migrations, models


class Migration(migrations.Migration):
    atomic = False
    dependencies = (("blog", "0002_slug"),)
    operations = (
        migrations.AlterField("post", "title", models.TextField()),
        migrations.RenameField("post", "created", "published"),
        migrations.AddField(
            "post",
            "reply_to",
            models.ForeignKey("blog.Post", models.SET_NULL, null=True),
        ),
        migrations.AddConstraint(
            "post",
            models.UniqueConstraint(fields=["author", "title"], name="one_title"),
        ),
        AddIndexConcurrently("post", models.Index(fields=["published"], name="newest")),
    )
