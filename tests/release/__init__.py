"""Tests of the artifacts that a release publishes."""
