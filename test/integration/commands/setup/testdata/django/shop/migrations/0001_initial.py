import django.db.models.functions.datetime
from django.db import migrations, models


class Migration(migrations.Migration):

    initial = True

    dependencies = [
    ]

    operations = [
        migrations.CreateModel(
            name='Event',
            fields=[
                ('id', models.BigAutoField(auto_created=True, primary_key=True, serialize=False, verbose_name='ID')),
                ('aggregatetype', models.TextField()),
                ('aggregateid', models.TextField()),
                ('type', models.TextField()),
                ('payload', models.JSONField()),
                ('created_at', models.DateTimeField(db_default=django.db.models.functions.datetime.Now(), db_index=True)),
                ('sent_at', models.DateTimeField(null=True)),
            ],
            options={
                'db_table': 'outbox',
            },
        ),
    ]
