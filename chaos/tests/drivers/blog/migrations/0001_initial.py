"""The schema with which the site becomes a union."""

# Django ships no type information.
# mypy: disable-error-code="import-untyped, misc"

from django.db import migrations, models


class Migration(migrations.Migration):
    dependencies = (("auth", "0007_alter_validators_add_error_messages"),)
    operations = (
        migrations.CreateModel(
            "Tag",
            [
                ("id", models.BigAutoField(primary_key=True)),
                ("name", models.CharField(max_length=40, unique=True)),
            ],
        ),
        migrations.CreateModel(
            "Post",
            [
                ("id", models.BigAutoField(primary_key=True)),
                ("author", models.ForeignKey("auth.User", models.CASCADE)),
                ("title", models.CharField(max_length=40)),
                ("draft", models.TextField(null=True)),
                ("tags", models.ManyToManyField("blog.Tag")),
            ],
        ),
    )
