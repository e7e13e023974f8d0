"""Debian's Django lives on the existing server, with the Unix socket and peer authentication."""

import pytest

from release.packages.conversion import (
    APT,
    PAGE,
    empty_hosts,
    generate,
    install_postgresql,
    take_over,
)
from release.packages.new_cluster import PASSWORD, Case, wait

pytestmark = pytest.mark.timeout(1800)

#: Without a database at its start, this service fails and stays down.
UNIT = """[Unit]
After=postgresql.service
[Service]
User=app
ExecStart=/usr/bin/python3 /home/app/shop/manage.py runserver --noreload
[Install]
WantedBy=multi-user.target
"""
DATABASE = {"ENGINE": "django.db.backends.postgresql", "NAME": "app"}
#: A login to the administration site writes a session.
LOGIN = f"""rm -f cookies; request='curl -fsL -m 20 -b cookies -c cookies http://127.0.0.1:8000/admin/login/?next=/admin/'
$request > /dev/null && $request -d "username=admin&password={PASSWORD}&csrfmiddlewaretoken=$(awk '/csrf/ {{print $7}}' cookies)" || true"""


def configure(server, **settings):
    server.type(f"echo \"DATABASES = {{'default': {DATABASE | settings}}}\" >> /home/app/shop/shop/settings.py")


def install_django(server):
    server.type(
        f"{APT} python3-django python3-psycopg2 curl && useradd -m app && runuser -l postgres -c 'createuser app && createdb -O app app'"
    )
    server.type("runuser -l app -c 'django-admin startproject shop'")
    configure(server)
    server.type(
        f"runuser -l app -c 'python3 shop/manage.py migrate && DJANGO_SUPERUSER_PASSWORD={PASSWORD} "
        "python3 shop/manage.py createsuperuser --noinput --username admin --email admin@example.test'"
    )
    server.write("/etc/systemd/system/app.service", UNIT)
    server.type("systemctl enable --now app")


def test_django_works_after_the_conversion_a_switchover_reboots_and_the_return(engine, today, tmp_path):
    with empty_hosts(engine, Case(13), today, tmp_path) as d:
        pg1, pg2 = d.servers
        logins = []

        def log_in():
            wait([pg1], lambda: "Site administration" in pg1.type(LOGIN))
            logins.append(pg1.type("awk '/sessionid/ {print $7}' cookies").strip())

        install_postgresql(d, 17)
        install_django(pg1)
        log_in()
        plan = generate(d)
        print(plan.text)
        take_over(d, plan)
        log_in()
        assert "pg2" not in pg1.type("patronictl list")

        words = {"runuser": f"yes {PASSWORD} | runuser", "10.0.2.1": pg2.address}
        d.follow("Local applications", {"pg1": pg1}, words, [1, 2], PAGE)
        configure(pg1, HOST="127.0.0.1", PORT=5000, PASSWORD=PASSWORD)
        d.follow("Local applications", {"pg1": pg1}, steps=[4], page=PAGE)
        assert "no response" in pg2.type(f"pg_isready -h {pg1.address} -p 5000 || true")
        pg2.type(plan.on_pg2)
        assert d.await_redundancy()[0] is pg1
        started = pg1.sql("SELECT pg_postmaster_start_time()")
        pg1.type(
            "systemctl restart postgresql && systemctl reload postgresql && systemctl stop postgresql && patronictl reload orders pg1 --force"
        )
        assert pg1.sql("SELECT pg_postmaster_start_time()") == started
        log_in()

        pg1.type("patronictl switchover --force")
        assert d.await_redundancy()[0] is pg2
        log_in()
        # Each server reboots as the primary.
        for host in (pg2, d.witness, pg1):
            host.power_off()
            host.power_on()
            primary, _ = d.await_redundancy()
            log_in()

        primary.type("patronictl switchover --force")
        assert d.await_redundancy()[0] is pg1
        configure(pg1)
        d.follow("Returning to a single server", {"PRIMARY": pg1, "STANDBY": pg2}, page=PAGE)
        log_in()
        pg1.power_off()
        pg1.power_on()
        log_in()
        assert set(logins) <= set(pg1.sql("SELECT session_key FROM django_session", "app").split())
