# Moves the Patroni of each server from `raft` to `etcd3`, one server after the other, by the
# steps that `pg-witness migrate` prints. PostgreSQL keeps running. Back: -e direction=--back
#
#   ansible-playbook -i INVENTORY migrate.yml
- hosts: patroni
  become: true
  serial: 1
  vars:
    package: dist/pg-witness_0.10.0-1_amd64.deb
    patroni_config: /etc/patroni/config.yml
    direction: ""
  tasks:
    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ package }}"
        dest: /var/cache/pg-witness.{{ 'rpm' if package.endswith('.rpm') else 'deb' }}
        mode: "0644"
    - name: Install it with apt
      ansible.builtin.apt:
        deb: /var/cache/pg-witness.deb
      when: not package.endswith('.rpm')
    - name: Install it with dnf
      ansible.builtin.dnf:
        name: /var/cache/pg-witness.rpm
        # The rpm has no signature of its own: the release's SHA256SUMS covers it.
        disable_gpg_check: true
        allow_downgrade: true
      when: package.endswith('.rpm')

    # A step that has not worked yet is the next one again.
    - name: Carry out the steps
      ansible.builtin.shell:
        executable: /bin/bash
        cmd: |
          set -o pipefail
          for _ in {1..300}; do
            told=$(pg-witness migrate {{ direction }} {{ patroni_config | quote }}) || { echo "$told"; exit 1; }
            next=$(sed -n 's/^next  //p' <<<"$told")
            [ -n "$next" ] || { echo "$told"; exit 0; }
            echo "$next"
            bash -c "$next" || exit
            sleep 1
          done
          exit 1
      register: steps
      changed_when: steps.stdout_lines[0] is not match('ok ')

    - name: End the pause after the last server
      ansible.builtin.command: patronictl -c {{ patroni_config | quote }} resume --wait
      when: "'All servers have moved. End the pause' in steps.stdout"
      changed_when: true

    - name: Show what remains, such as a missing Raft password
      ansible.builtin.debug:
        msg: "{{ steps.stdout.partition('All servers have moved.')[2].splitlines() | select | list }}"
      when: "'pg-witness help' in steps.stdout.partition('All servers have moved.')[2]"
