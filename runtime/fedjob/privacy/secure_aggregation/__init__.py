"""Secure aggregation: the server learns the sum of the sites' updates, and none of its terms.

The modules here hold the mathematics and the tasks that both sides share. `site` masks updates, and `server` opens their sum.
"""
