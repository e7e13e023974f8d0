"""The witness in a group of real PySyncObj nodes."""
