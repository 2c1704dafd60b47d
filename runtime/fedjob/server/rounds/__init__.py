"""Rounds: tasks at sites, their results, and when a round closes.

Two kinds of threads share a job's rounds. The workflow's thread sends tasks through the `coordinator` and waits until
they close. The server's event loop reports through `site_events` what the sites do. Both become events for the
`dispatcher`, which hands them to the pure `machine` and carries out its effects.

One lock, in the `monitor`, guards all that the threads share. Each table has one owner, whose methods keep it
consistent: `site_table`, `task_table`, `upload_table` and `round_folders`.
"""
