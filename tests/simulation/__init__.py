"""Runs the Rust tests with planted bugs, and the simulation for hours."""
