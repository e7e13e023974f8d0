"""Random overlapping faults on the reference cluster. `schedule` derives them from a seed, `faults` injects and
repairs them, `campaign` checks the cluster after each episode, and `summary` tabulates the runs."""
