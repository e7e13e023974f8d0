"""Tests of the artifacts that a release publishes."""

#: Guarantee 10: the largest size of the binary. Only tests enforce it, because the size depends on the toolchain.
BYTES_MAX = 8_000_000
