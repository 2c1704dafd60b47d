"""A site whose script starts once for each task, as a Slurm batch job does.

    server ◄──► resident client ──► task folder ◄── the script, with the usual client API
                keys, no data                       data, no keys and no network

The resident client applies filters, noise and masks to what the script leaves in the folder, so an update has the same
bytes as that of a script that stays connected. `client.single_task` is the script's side.
"""
