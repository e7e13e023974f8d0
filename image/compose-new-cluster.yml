# The witness of a cluster from `pg-witness new-cluster --witness container`, for Docker Compose.
# Instead of the script in the directory `witness`, run as root:
#
#     docker load -i pg-witness-0.6.0-oci.tar
#     install -D -o 65532 -m 600 -t /etc/pg-witness witness/*
#     mv /etc/pg-witness/pg-witness.json /etc/pg-witness/config
#     docker compose -f compose-new-cluster.yml up -d
#
# On arm64 or armv7, set PG_WITNESS_IMAGE=pg-witness:0.6.0-arm64 or pg-witness:0.6.0-armv7.

services:
  pg-witness:
    image: ${PG_WITNESS_IMAGE:-pg-witness:0.6.0-amd64}
    container_name: pg-witness
    network_mode: host
    restart: unless-stopped
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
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
