"""The server's part in boosted trees: it finds the bins, and grows the trees from the sums of all sites.  PURE"""
