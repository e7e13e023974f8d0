"""The runbook that upgrades the operating system, from Debian 12 to 13, while an application writes."""

from functools import partial

import pytest
from framework import clock
from framework.patroni.runbook import blocks
from framework.process import await_that

from release.packages.conversion import empty_hosts, generate, install_postgresql, take_over
from release.packages.new_cluster import PASSWORD, Case, admission, recipe

pytestmark = pytest.mark.timeout(3600)

PAGE, HEADING = "upgrading.md", "Upgrading the operating system"
DATABASE = "it's odd"
#: The glibc of Debian 13 has a lowercase form of this letter, and that of Debian 12 has none.
LETTER = r"U&'\A7CB'"
SCHEMA = f"""
    CREATE EXTENSION amcheck;
    CREATE TABLE words (id serial PRIMARY KEY, word text, icu text COLLATE "de-x-icu" UNIQUE, EXCLUDE (word WITH =));
    CREATE UNIQUE INDEX "Lower" ON words (lower(word));
    CREATE TABLE parts (id int, word text, UNIQUE (id, word)) PARTITION BY LIST (id);
    CREATE TABLE part PARTITION OF parts DEFAULT;
    INSERT INTO words (word) VALUES ({LETTER})"""
LOOKUP = f"SET enable_seqscan = off; SELECT count(*) FROM words WHERE lower(word) = lower({LETTER})"
INDEXES = "SELECT relname, relfilenode FROM pg_class WHERE relkind = 'i' AND relnamespace = 'public'::regnamespace"


def await_status(host, condition):
    def status():
        return " ".join(host("pg-witness", "status", check=False).stdout.split())

    await_that(lambda: condition(status()), 300, status, every_s=3)


def rebuild_indexes(run_step, primary):
    """A duplicate that the outdated index has admitted stops the step, until the manual's remedy is applied."""
    sql = partial(primary.sql, database=DATABASE)
    before = set(sql(INDEXES).split())
    assert sql(LOOKUP).split() == ["SET", "0"]
    assert sql(f"INSERT INTO words (word) VALUES (lower({LETTER}))") == "INSERT 0 1"
    with pytest.raises(AssertionError, match="is duplicated"):
        run_step()
    assert sql('DELETE FROM words WHERE id > 1; DROP INDEX "Lower_ccnew"')
    run_step()
    assert sql(LOOKUP).split() == ["SET", "1"]
    assert [it.split("|")[0] for it in before & set(sql(INDEXES).split())] == ["words_pkey"]


def test_converted_cluster_is_upgraded_one_host_at_a_time(engine, today, tmp_path):
    with empty_hosts(engine, Case(12), today, tmp_path) as d:
        pg1, pg2, witness = d.members
        install_postgresql(d, 15)
        plan = generate(d)
        take_over(d, plan)
        pg2.type(plan.on_pg2)
        assert d.await_redundancy() == (pg1, pg2)
        create, allow = admission()
        pg1.type(f"yes {PASSWORD} | {create} && {allow}")
        assert pg1.sql(f"CREATE DATABASE \"{DATABASE}\" TEMPLATE template0 ENCODING UTF8 LOCALE 'en_US.UTF-8'")
        assert pg1.sql(SCHEMA, DATABASE).endswith("INSERT 0 1")
        d.start_psycopg("libpq", f"{recipe('libpq')[0][0]} password={PASSWORD} client_encoding=UTF8")
        d.await_writes()
        began = clock.now()

        def follow(host, *steps):
            return d.follow(HEADING, {"HOST": host, "NEW_PRIMARY": pg2}, steps=steps, page=PAGE)

        follow(witness, 1, 5)
        follow(pg2, 1, 2, 4, 5)
        assert "No module named 'patroni'" in pg2("patroni", "--version", check=False).stderr
        # The install script repairs the environment too, and the last step then leaves it alone.
        pg2.type(plan.on_pg2)
        assert "Successfully installed" not in follow(pg2, 6)
        # The retained PostgreSQL keeps its version of ICU.
        await_status(witness, lambda text: "collation versions (libc)" in text)
        # On a standby, the step changes nothing.
        rebuild = "\n".join([it for it in blocks(PAGE, HEADING) if it.step == 3][-1].lines)
        assert "during recovery" in pg2.fetch(f'eval "$(pg-witness env)"\n{rebuild}', check=False)
        assert not d.errors(began)

        follow(pg1, 1, 2)
        d.await_promotion(pg2)
        rebuild_indexes(lambda: follow(pg1, 3), pg2)
        follow(pg1, 4, 5, 6)
        assert d.await_redundancy() == (pg2, pg1)
        await_status(witness, lambda text: "collation versions" not in text)
        print(f"longest interval without a commit: {d.gaps(began)}")
        for host in d.members:
            assert 'VERSION_ID="13"' in host.type("cat /etc/os-release")
        assert pg1.type("ls /usr/lib/postgresql").split() == ["15"]

        d.follow("Patroni", {"STANDBY": pg1, "PRIMARY": pg2}, page=PAGE)
        assert d.await_redundancy() == (pg1, pg2)
        check = f"{LOOKUP}; SELECT bt_index_check('\"Lower\"', true); SELECT FROM words ORDER BY icu"
        done = pg1("runuser", "-u", "postgres", "--", "psql", "-Atc", check, DATABASE)
        assert done.stdout.split() == ["SET", "1"] and "mismatch" not in done.stderr
        pg1.cut_power()
        d.await_promotion(pg2)
        d.await_writes()
        assert not d.lost_commits()
