from django.db import migrations


class Migration(migrations.Migration):
    operations = (migrations.RunSQL("CREATE TABLE events (kind text, number bigint)"),)
