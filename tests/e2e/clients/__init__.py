"""The proxy and the drivers between an application and the servers."""
