# The witness of a cluster from `pg-witness new-cluster --witness container`, for Compose.
# Instead of the script in the directory `witness`, run as root:
#
#     docker load -i pg-witness-0.10.0-oci.tar
#     install -D -m 600 -t /etc/pg-witness witness/* && chown 65532 /etc/pg-witness/*
#     mv /etc/pg-witness/pg-witness.json /etc/pg-witness/config
#     docker compose -f compose-new-cluster.yml up -d
#
# With Podman, replace `docker` with `podman`. For a start at each boot, first run:
# `systemctl enable --now podman-restart; export PG_WITNESS_RESTART=always`.
# If that host has other containers, see `pg-witness help containers`.
#
# If `docker load` on ARM lists a tag that ends in -arm64 or -armv7, set PG_WITNESS_IMAGE to it.

services:
  pg-witness:
    image: ${PG_WITNESS_IMAGE:-pg-witness:0.10.0}
    container_name: pg-witness
    network_mode: host
    restart: ${PG_WITNESS_RESTART:-unless-stopped}
    read_only: true
    cap_drop: [ALL]
    mem_limit: 256m
    pids_limit: 600
    stop_grace_period: 15s
    logging:
      driver: json-file
      options:
        max-size: 10m
        max-file: "3"
    volumes:
      - /etc/pg-witness:/etc/pg-witness:ro
      - state:/var/lib/pg-witness

volumes:
  state:
