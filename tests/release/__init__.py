"""Tests of the artifacts that a release publishes."""

#: Guarantee 10: the largest size of the binary. Only tests enforce it, because the size depends on the toolchain.
BYTES_MAX = 6_000_000
#: The stricter limit for aarch64. A Raspberry Pi card of `d48b66f` has a data partition of 23 MiB, and an update needs room
#: for two binaries. With one cluster, it refuses the second update if both exceed 5.6 MB.
AARCH64_BYTES_MAX = 5_000_000
