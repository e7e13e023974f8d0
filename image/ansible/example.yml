# ansible-playbook -i INVENTORY example.yml
- hosts: witnesses
  become: true
  serial: 1
  roles:
    - role: pg_witness
      pg_witness_package: dist/pg-witness_0.10.0-1_arm64.deb
      pg_witness_clusters:
        - name: orders
          self_addr: 10.0.3.9:2222
          partner_addrs: [10.0.1.1:2222, 10.0.2.1:2222]
          password: "{{ vault_raft_password }}"
