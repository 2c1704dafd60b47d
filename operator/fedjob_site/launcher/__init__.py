"""The Job controller, scheduler and kubelet of one machine: Jobs in the store become containers."""
