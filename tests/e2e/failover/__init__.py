"""Failover scenarios with real Patroni and PostgreSQL. `framework.patroni.scenario` describes how to write one."""
