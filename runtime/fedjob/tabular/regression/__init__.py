"""Generalized linear models and Cox regression, by Newton's method on sums over the sites' rows.

McCullagh, Nelder: Generalized Linear Models, 1989, section 2.5. Wolfson et al.: DataSHIELD, International Journal of
Epidemiology 39(5), 2010. The score and the information of the pooled rows are the sums of those of the sites, so the
fit is that of the pooled rows.

The modules at this level hold the mathematics and the tasks. `site` and `server` are the two ends.
"""
