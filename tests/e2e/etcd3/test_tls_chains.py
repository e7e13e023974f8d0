"""Which chains the etcd3 port and the status port accept, and what `status` and `check-config` report about them."""

import json
import subprocess
from pathlib import Path

import pytest
from framework.certificates import Authority, Identity, shifted_clock
from framework.served import HEALTH, ServedWitness, command

CA = "basicConstraints=critical,CA:TRUE"
LEAF = "basicConstraints=CA:FALSE\nsubjectAltName=DNS:localhost,IP:127.0.0.1"


@pytest.fixture
def witness(tmp_path):
    with ServedWitness(tmp_path, Authority(tmp_path)) as served:
        yield served


@pytest.fixture
def issue(tmp_path):
    def write(name, issuer=None, extensions=LEAF, curve="P-256", digest="sha256", days=365):
        """Writes NAME.crt and NAME.key. Without `issuer`, the certificate is self-signed."""
        (tmp_path / "extensions").write_text(extensions)
        signer = f"-CA {issuer}.crt -CAkey {issuer}.key" if issuer else f"-signkey {name}.key"
        # Newer versions of openssl refuse a negative number of days.
        clock = [] if days > 0 else shifted_clock(f"{days - 1}d")
        subprocess.run(
            [
                *clock,
                "sh",
                "-ec",
                f"""
            openssl req -new -noenc -newkey ec -pkeyopt ec_paramgen_curve:{curve} -subj /CN={name} \
              -keyout {name}.key -out request
            openssl x509 -req -in request -{digest} -days {max(days, 1)} {signer} -extfile extensions -out {name}.crt
            """,
            ],
            cwd=tmp_path,
            check=True,
            capture_output=True,
        )
        return Identity(tmp_path / f"{name}.crt", tmp_path / f"{name}.key")

    return write


def admitted(witness: ServedWitness, client: Identity) -> list[bool]:
    return [witness.curl(section, "--cert", client.cert, "--key", client.key)[0] == 0 for section in HEALTH]


def check_online(witness: ServedWitness, patroni: Identity) -> tuple[int, str]:
    """Runs `check-config --online` on a host whose Patroni has this client certificate."""
    patroni_file: Path = witness.file.with_name("patroni.yml")
    patroni_file.write_text(
        json.dumps(
            {
                "scope": "main",
                "etcd3": {
                    "hosts": f"127.0.0.1:{witness.ports['etcd3']}",
                    "protocol": "https",
                    "cacert": str(witness.authority.cert),
                    "cert": str(patroni.cert),
                    "key": str(patroni.key),
                },
            }
        )
    )
    config = json.loads(witness.file.read_text())
    config["clusters"][0]["patroni_config"] = str(patroni_file)
    witness.file.write_text(json.dumps(config))
    return command("check-config", "--online", witness.file)


def test_pinned_certificate_admits_itself_and_issues_nothing(witness, issue):
    pinned = issue("pinned")
    witness.configure(client_ca_file=pinned.cert)
    witness.start()
    assert admitted(witness, pinned) == [True, True]
    assert admitted(witness, issue("issued", "pinned")) == [False, False]
    witness.await_log('"pinned" is marked CA:FALSE', 2)
    status, output = check_online(witness, pinned)
    assert status == 0 and "pinned.crt: accepted" in output and "ok warning" not in output, output


@pytest.mark.parametrize(
    "properties, reason",
    [
        ({"extensions": CA, "days": -1}, "expired on"),
        ({"extensions": f"{CA}\nkeyUsage=digitalSignature"}, "has a key usage without keyCertSign"),
    ],
    ids=["expired", "key-usage"],
)
def test_ca_that_openssl_rejects_still_admits_clients_with_a_warning(witness, issue, properties, reason):
    witness.configure(client_ca_file=issue("clients", **properties).cert)
    witness.start()
    client = issue("patroni", "clients")
    assert admitted(witness, client) == [True, True]
    warning = f'is accepted, but OpenSSL would reject it, because the certificate "clients" {reason}'
    assert witness.log.read_text().count(warning) == 1
    assert warning in command("status", witness.file)[1]
    assert warning in check_online(witness, client)[1]

    issue("clients", extensions=CA)
    witness.reload()
    assert admitted(witness, issue("patroni", "clients")) == [True, True]
    assert "OpenSSL" not in command("status", witness.file)[1]


@pytest.mark.parametrize(
    "ca_curve, properties, cause, logged",
    [
        ("P-521", {}, '"clients" has a P-521 key', None),
        ("P-256", {"curve": "P-521"}, '"patroni" has a P-521 key', "such as P-521"),
        ("P-256", {"digest": "sha512"}, "ECDSA with SHA-512", None),
        (
            "P-256",
            {"extensions": f"{LEAF}\ncertificatePolicies=critical,1.2.3.4"},
            "extension certificatePolicies",
            None,
        ),
    ],
    ids=["p521-ca", "p521-client", "sha512", "policies"],
)
def test_unsupported_client_certificate_is_reported_with_its_cause(witness, issue, ca_curve, properties, cause, logged):
    witness.configure(client_ca_file=issue("clients", extensions=CA, curve=ca_curve).cert)
    witness.start()
    client = issue("patroni", "clients", **properties)
    assert admitted(witness, client) == [False, False]
    witness.await_log(logged or cause, 2)
    status, output = check_online(witness, client)
    assert status == 1 and cause in output.partition("Patroni's certificate")[2], output


def test_reload_keeps_a_working_chain_if_the_new_intermediate_has_expired(witness, issue):
    def install_chain(days):
        intermediate = issue("intermediate", "ca", f"{CA}\nkeyUsage=keyCertSign", days=days).cert.read_text()
        cert = issue("witness", "intermediate").cert
        leaf = cert.read_text()
        cert.write_text(leaf + intermediate)
        return leaf

    working = install_chain(days=10)
    witness.start()
    assert 'the certificate "intermediate" expires on' in command("status", witness.file)[1]
    install_chain(days=-1)
    cause = 'the certificate "intermediate" expired on'
    status, output = command("check-config", witness.file)
    assert status == 1 and cause in output, output
    witness.reload()
    assert [witness.certificate(section) for section in HEALTH] == [working] * 2
    output = command("status", witness.file)[1]
    assert output.count(cause) == output.count("The previous certificate stays in use") == 2, output
