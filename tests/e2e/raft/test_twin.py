"""S24: a second machine with the witness's address."""

import shutil

import pytest
from framework.raft.harness import LIMIT_S, Witness
from framework.ports import free_port
from framework.process import await_that


@pytest.mark.ours
@pytest.mark.sets("0.3.11", "0.3.17-password")
def test_a_clone_does_not_vote_until_the_first_is_gone(cluster):
    first = cluster.witness
    cluster.lead(cluster.a)
    first.pause()
    shutil.copytree(first.data, cluster.folder / "clone/data")
    first.resume()
    cluster.settle()
    # It dials as the first does; that it listens elsewhere no member can tell.
    clone = Witness(cluster, "clone", first.address, f"127.0.0.1:{free_port()}", None, "rust", None)
    clone.start(partners=cluster.partners_of(first))
    try:
        def says(words):
            cluster.must_write(cluster.a, "/meanwhile")
            return words in clone.output()

        await_that(lambda: says("no vote (address-taken)"), LIMIT_S, clone.output, every_s=0.5)
        await_that(lambda: says("not a voter yet"), LIMIT_S, clone.output, every_s=0.5)
        assert " connected" not in clone.output()
        cluster.settle()

        first.kill()
        await_that(lambda: says("this witness is a voter now"), 2 * LIMIT_S, clone.output, every_s=0.5)
    finally:
        clone.kill()
