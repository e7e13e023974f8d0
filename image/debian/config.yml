# Configuration of pg-witness, in Patroni's own format. Change the addresses, and:
#
#     install -o pg-witness -m 600 config.yml /etc/pg-witness/config
#     pg-witness check-config
#     systemctl restart pg-witness
#
# The servers list this witness in their own partner_addrs. Start it for the first
# time while both servers are up.

scope: main                         # the cluster's name, as on the servers

raft:
  data_dir: /var/lib/pg-witness
  self_addr: 10.0.3.9:2222          # how the servers reach this witness
  # bind_addr: 0.0.0.0:2222         # where it listens, if that is another address
  partner_addrs:                    # the servers
    - 10.0.1.1:2222
    - 10.0.2.1:2222
  # password: "choose-one"          # the same on all nodes; etcd3 requires it, and without
                                    # it nothing is encrypted

log:
  level: INFO
