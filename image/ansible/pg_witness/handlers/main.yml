- name: Restart pg-witness
  ansible.builtin.systemd_service:
    name: pg-witness
    state: restarted
    daemon_reload: true

- name: Reload pg-witness
  ansible.builtin.systemd_service:
    name: pg-witness
    state: reloaded
