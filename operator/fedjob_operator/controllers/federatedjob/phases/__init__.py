"""The plan for each phase of a job's life. `decide` chooses the phase.  PURE"""
