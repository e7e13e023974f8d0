"""Tests of the artifacts that a release publishes."""

#: Guarantee 10: the largest size of the binary. Only tests enforce it, because the size depends on the toolchain.
BYTES_MAX = 7_000_000
#: The stricter limit for aarch64. A Raspberry Pi card of `d48b66f` has a data partition of 23 MiB, and an update needs room
#: for two binaries. A binary up to 0.5.0 also requires 4 MiB of free space beside them.
AARCH64_BYTES_MAX = 5_000_000
