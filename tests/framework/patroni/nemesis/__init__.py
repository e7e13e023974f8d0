"""Random faults on the reference cluster. `schedule` and `mixed` derive them from a seed, `injector` injects and
repairs them, and `campaign` checks the cluster after each episode."""
