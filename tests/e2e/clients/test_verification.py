"""Each driver of clients.md verifies the cluster's certificate with the manual's parameters, and rejects another."""

import re
import shlex

from framework import paths
from framework.certificates import Authority
from framework.patroni.cluster import APPLICATION_PASSWORD, await_that
from framework.patroni.drivers import JdbcApplication, NodeApplication, build_go_client
from framework.patroni.installation import PROXY_PORT
from framework.patroni.options import LIGHT
from framework.patroni.scenario import scenario


@scenario(**LIGHT)
def test_drivers_verify_the_servers_through_haproxy(s):
    manual = (paths.ROOT / "src/manual/clients.md").read_text()
    ((parameters, for_node),) = re.findall(
        r"`(sslmode=verify-ca\S+)` to its URL. node-postgres also needs `(\S+)`", manual
    )
    url, go = f"postgresql://app:{APPLICATION_PASSWORD}@127.0.0.1:{PROXY_PORT}/app?", str(build_go_client(s.folder))

    for file, is_trusted in ((s.generated / "pg1/cluster.crt", True), (Authority(s.folder).cert, False)):
        verified = parameters.replace("FILE", str(file))
        for command in (
            ["psql", url + verified, "-Atc"],
            [go, "pgx", url + verified],
            [go, "postgres", url + verified],
        ):
            done = s.client_host.shell(shlex.join([*command, "SELECT 'success'"]), check=False)
            assert ("success" if is_trusted else "certificate") in done.stdout + done.stderr, done

        jdbc, node = (
            kind(f"{kind.__name__}-{is_trusted}", s, PROXY_PORT) for kind in (JdbcApplication, NodeApplication)
        )
        jdbc.conninfo_file.write_text(f"{jdbc.conninfo(['127.0.0.1'])}&{verified}")
        node.conninfo_file.write_text(url + verified + for_node)
        for application in (jdbc, node):
            application.start()
            if is_trusted:
                application.await_writes(1)
            else:
                await_that(
                    lambda it=application: re.search("certificate|PKIX", it.log.read_text()),
                    60,
                    application.log.read_text,
                )
                assert not application.acknowledged()
            application.stop()
