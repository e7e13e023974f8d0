"""`recover` notices a local service that starts while the command runs."""

import socket
from concurrent.futures import ThreadPoolExecutor

from framework.process import await_that
from framework.served import LIMIT_S, ServedWitness, command


def test_a_service_that_starts_during_the_survey_is_not_taken_for_another_host(tmp_path):
    with (
        ServedWitness(tmp_path, None).start() as witness,
        socket.create_server(("127.0.0.1", 0)) as partner,
        ThreadPoolExecutor() as pool,
    ):
        await_that(lambda: witness.request("etcd3", "/health")[0] == 200, LIMIT_S, "a quorum")
        # The command finds no lock at first, as in the first moments of the service.
        (lock,) = tmp_path.rglob("lock")
        hidden = lock.rename(tmp_path / "hidden")
        # Only the command reads this partner, whose connection holds up the survey.
        witness.partners = [f"127.0.0.1:{partner.getsockname()[1]}"]
        done = pool.submit(command, "recover", "main", "--config", witness.write())
        partner.settimeout(LIMIT_S)
        with partner.accept()[0]:
            hidden.rename(lock)
        status, output = done.result()
    assert status == 1 and f"a quorum exists: {witness.address}" in output, output
