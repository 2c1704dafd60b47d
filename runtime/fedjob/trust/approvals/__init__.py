"""What a site's administrator sees of a job, and the approval or denial that they give.  PURE

The input is a site's resources as JSON, wherever they are stored, and the output is data. `stored` reads the
resources, `review` describes a job, and `answers` builds the change that records a decision. Texts from a hub are
passed on unchanged: a program that displays them has to escape them.
"""
