"""The script as a process: signals, memory, its GPU, and how it ends."""
