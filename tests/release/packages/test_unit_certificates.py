"""The service reads a private key in each of the ways that `installing.md` describes."""

import json
import ssl

import pytest
from framework.certificates import Authority
from framework.ports import free_port

from release.packages.debian import CONFIG, STATE, Debian

pytestmark = pytest.mark.timeout(1500)

KEY = "/etc/ssl/private/witness.key"
DROP_IN = "/etc/systemd/system/pg-witness.service.d/override.conf"

#: For each way: a command, a line for the unit, and the `key_file`.
WAYS = {
    "copy": (f"install -o pg-witness -m 600 {KEY} /etc/pg-witness/", "", "/etc/pg-witness/witness.key"),
    "group": (f"chgrp ssl-cert {KEY}; chmod 640 {KEY}", "SupplementaryGroups=ssl-cert", KEY),
    "credential": ("", f"LoadCredential=witness.key:{KEY}", "/run/credentials/pg-witness.service/witness.key"),
}


@pytest.mark.parametrize("way", WAYS)
def test_the_service_reads_its_key(engine, today, tmp_path, way):
    command, line, key_file = WAYS[way]
    identity, port = Authority(tmp_path).issue("witness", "127.0.0.1"), free_port()
    (tmp_path / "config").write_text(
        json.dumps(
            {
                "data_dir": STATE,
                "clusters": [{"name": "alone", "self_addr": f"127.0.0.1:{free_port()}", "bootstrap": "new"}],
                "http": {"listen": f"127.0.0.1:{port}", "cert_file": "/etc/ssl/witness.crt", "key_file": key_file},
            }
        )
    )
    with Debian(engine, "debian") as debian:
        debian.install(today)
        # The directory is that of Debian's package ssl-cert. Credentials need the mount, as in a booted Linux.
        debian(
            "sh",
            "-ec",
            "groupadd --system ssl-cert; install -d -g ssl-cert -m 710 /etc/ssl/private; mount --make-rshared /run",
        )
        for file, place in ((identity.cert, "/etc/ssl/"), (identity.key, KEY), (tmp_path / "config", CONFIG)):
            debian.put(file, place)
        debian(
            "sh",
            "-ec",
            f"""{command}
            printf '[Service]\\n{line}\\n' | install -D -m 644 /dev/stdin {DROP_IN}
            systemctl daemon-reload
            systemctl start pg-witness
            pg-witness alive""",
        )
        assert ssl.get_server_certificate(("127.0.0.1", port)) == identity.cert.read_text(), debian.journal()
