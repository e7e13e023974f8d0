"""`pg-witness cluster`, on Debian hosts with systemd and sshd."""
