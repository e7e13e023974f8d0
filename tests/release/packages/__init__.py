"""The static binaries, the packages and the container."""
