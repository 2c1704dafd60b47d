"""Sums over the rows of all sites, for boosted trees, regression and masked statistics.

A round begins with a roll call, in which the sites introduce their keys. The server's `cohort` then sends requests, and
each site's `member` answers with integers, after a checksum of its rows. Integers add up exactly and in any order, so
masks modulo 2⁶⁴ cancel, and a job has the same result with and without them. `digits` turns floats into integers.
"""
