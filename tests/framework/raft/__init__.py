"""A Raft group of the witness and two real PySyncObj nodes, without Patroni's loop and PostgreSQL."""
