"""Evaluation of a SitePolicy, for the operator and the command line alike.  PURE"""
