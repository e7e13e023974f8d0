# shellcheck shell=sh
# The manual of version 0.10.0 calls these functions. See pg-witness help sizing.
size_memory() { pg-witness prepare patroni.yml memory; }
resize_memory() { pg-witness prepare /etc/patroni/config.yml resize; }
size_cluster() { pg-witness prepare "$1" limits; }
