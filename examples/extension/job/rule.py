from study_tools.harrell_davis import aggregate  # noqa: F401
