"""Tests of the binary with real peers and servers."""
