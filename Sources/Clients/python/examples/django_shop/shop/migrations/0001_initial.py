from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True
    operations = [
        migrations.CreateModel(
            "Order",
            [
                ("id", models.BigAutoField(primary_key=True, serialize=False)),
                ("quantity", models.IntegerField()),
                ("status", models.TextField(default="placed")),
                ("total", models.DecimalField(max_digits=10, decimal_places=2, null=True)),
            ],
        ),
    ]
