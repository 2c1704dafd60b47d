"""Ways to run a user's training code: patched trainers, DP-SGD, other languages, and one process per task."""
