# One witness as a container. The servers dial the machine's own address, so it uses
# the host's network. Load the image, and start it with these three variables, for
# example from a file `.env` of mode 600 in this folder:
#
#     docker load -i pg-witness-0.10.0-oci.tar
#     PATRONI_RAFT_SELF_ADDR=10.0.3.9:2222 \
#     PATRONI_RAFT_PARTNER_ADDRS=10.0.1.1:2222,10.0.2.1:2222 \
#     PATRONI_RAFT_PASSWORD=secret \
#     docker compose -f compose.yml up -d
#
# It refuses to start while one of them is missing.
#
# With Podman, replace `docker` with `podman`. For a start at each boot, first run:
# `systemctl enable --now podman-restart; export PG_WITNESS_RESTART=always`.
# If that host has other containers, see `pg-witness help containers`.
#
# If `docker load` on ARM lists a tag that ends in -arm64 or -armv7, set PG_WITNESS_IMAGE to it.

services:
  pg-witness:
    image: ${PG_WITNESS_IMAGE:-pg-witness:0.10.0}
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
    environment:
      PATRONI_RAFT_SELF_ADDR: ${PATRONI_RAFT_SELF_ADDR:?set it to the address of this witness, host:port}
      PATRONI_RAFT_PARTNER_ADDRS: ${PATRONI_RAFT_PARTNER_ADDRS:?set it to the servers, host:port,host:port}
      PATRONI_RAFT_DATA_DIR: /var/lib/pg-witness
      PATRONI_RAFT_PASSWORD: ${PATRONI_RAFT_PASSWORD?set it to the Raft password of the servers, or to nothing if they have none}
    volumes:
      - state:/var/lib/pg-witness

volumes:
  state:
