"""What the probe says of pgbouncer, which speaks PostgreSQL's protocol and is
not PostgreSQL: probes go to PostgreSQL's own port, but who points them here
must not be told a lie."""

import shutil

import pytest
from e2e.probe.postgres import USER
from framework.ports import free_port
from framework.prerequisites import require_programs
from framework.process import Process, await_that

PGBOUNCER = shutil.which("pgbouncer") or "/usr/sbin/pgbouncer"


@pytest.fixture
def bouncer(make, tmp_path_factory):
    """A pool before a server of its own: the server, and where the pool listens."""
    require_programs(PGBOUNCER)
    server = make()
    server.hba("host all all all trust")
    server.start()
    port = free_port()
    folder = server.data.parent / "pool"
    folder.mkdir()
    processes = []

    def start(auth_type, **settings):
        (folder / "users").write_text('"postgres" "pass word"\n"plain" ""\n')
        (folder / "ini").write_text(f"""[databases]
postgres = host=127.0.0.1 port={server.port}
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = {port}
auth_type = {auth_type}
auth_file = {folder}/users
unix_socket_dir =
server_login_retry = 1
query_wait_timeout = 3
""" + "".join(f"{name} = {value}\n" for name, value in settings.items()))
        for file in (folder, folder / "users", folder / "ini"):
            shutil.chown(file, USER)
        log = server.data.parent / "pool.log"
        processes.append(Process([PGBOUNCER, folder / "ini"], log, user=USER, cwd="/"))
        await_that(lambda: "listening" in log.read_text(errors="replace"), 10, log.read_text)
        return f"postgres://127.0.0.1:{port}/postgres"

    yield server, start
    for process in processes:
        process.kill()


def test_it_asks_for_a_password(bouncer, ask, tmp_path):
    _, start = bouncer
    password = tmp_path / "password"
    password.write_text("pass word")
    url = start("scram-sha-256")
    assert ask(url)["text"] == "asked for SCRAM-SHA-256"
    said = ask(url, user="postgres", password_file=password)
    assert (said["answer"], said["login"]) == ("accepting", "primary")


def test_md5(bouncer, ask, tmp_path):
    _, start = bouncer
    password = tmp_path / "password"
    password.write_text("pass word")
    url = start("md5")
    said = ask(url, password_file=password)
    assert (said["text"], said["login"]) == ("asked for MD5", "primary")


def test_its_own_complaints_prove_nothing(bouncer, ask, tmp_path):
    server, start = bouncer
    url = start("trust")
    assert ask(url)["answer"] == "accepting"
    said = ask(url, database="nowhere")
    assert (said["answer"], said["sqlstate"]) == ("not-accepting", "08P01"), said
    assert "nowhere" in said["message"]
    server.stop()
    # It lets in whom it cannot serve; the query shows that.
    password = tmp_path / "password"
    password.write_text("pass word")
    said = ask(url, timeout=10, password_file=password)
    assert said["login"].startswith("failed:") or said["login"].endswith("(SQLSTATE 08P01)"), said


def test_pool_that_requires_tls_accepts_the_probe(bouncer, ask, authority, password):
    server, start = bouncer
    identity = authority.issue("pool", "127.0.0.1")
    url = start("scram-sha-256", client_tls_sslmode="require", client_tls_cert_file=server.install(identity.cert, "pool.crt"),
                client_tls_key_file=server.install(identity.key, "pool.key"))
    said = ask(url)
    assert (said["text"], said["tls"]) == ("asked for SCRAM-SHA-256", "unverified"), said
    said = ask(url, sslmode="verify-full", sslrootcert=authority.cert, password_file=password)
    assert (said["answer"], said["login"], said["tls"]) == ("accepting", "primary", "verified"), said
    # PgBouncer rejects plain text with 08P01, where PostgreSQL uses 28000.
    said = ask(url, sslmode="allow")
    assert (said["answer"], said["tls"]) == ("accepting", "unverified"), said
    assert "SSL required" in ask(url, sslmode="disable")["message"]
