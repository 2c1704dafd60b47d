"""Many sites on one machine, for `fedjob run --sites`: they share their libraries' memory and take turns on the cores.

The interface is `site_pool.SitePool`. This file imports nothing, because every forked site would inherit it.
"""
