"""The `etcd3` port, compared with a real etcd server."""
