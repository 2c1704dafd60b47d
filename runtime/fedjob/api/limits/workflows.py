"""Limits of split learning and boosted trees."""

from typing import Final

from .limit import Limit

_SPLIT: Final = "Batches of split learning"
BATCH_BYTES: Final = Limit(
    _SPLIT,
    "Tensors of one call across the cut, or of its reply",
    1 << 30,
    "bytes",
    "Both sites hold them in memory",
    "The script gets an error before anything is sent; the top leaves out a site that sends more",
)
PACKET_BYTES: Final = Limit(
    _SPLIT,
    "Data in a packet",
    256 << 10,
    "bytes",
    "A relayed packet shares the control stream with tasks",
    "A batch takes several packets",
)
WINDOW_PACKETS: Final = Limit(
    _SPLIT,
    "Packets that a site sends before the receiver asks for more",
    8,
    "packets",
    "The top holds as many of each bottom that awaits its turn",
    "The sender waits",
)
QUEUED_PACKETS: Final = Limit(
    _SPLIT,
    "Packets that wait for a control stream, or for a script, per site",
    32,
    "packets",
    "A site that does not read must not fill the memory of the server or of another site",
    "Packets are dropped; the receiver asks for them again",
)

_TREES: Final = "Boosted trees"
TREE_FEATURES: Final = Limit(
    _TREES,
    "Columns of a table",
    4096,
    "columns",
    "Each has a histogram in every node",
    "`train_trees` raises ValueError",
)
HISTOGRAM_BYTES: Final = Limit(
    _TREES,
    "Histograms of one level: 16 bytes × classes × 2^(maxDepth - 1) × columns × (bins + 1)",
    256 << 20,
    "bytes",
    "The server holds those of two levels in memory",
    "The job fails before its first tree (`TooLarge`)",
)

TABLE_ONE_CELLS: Final = Limit(
    "Statistics",
    "Size of Table 1: (groups + 1) × (3 per numeric feature + 1 per categorical feature + 1 per category)",
    2000,
    "numbers",
    "A site sends them in the meta of one result",
    "The job is invalid",
)
TABLE_ONE_SITES: Final = Limit(
    "Statistics",
    "Sites with their own column in Table 1",
    32,
    "sites",
    "A standardized difference compares every pair of columns",
    "The table has only the overall column",
)

REGRESSION_PARAMETERS: Final = Limit(
    "Regression",
    "Coefficients, with those of categories and of sites",
    256,
    "coefficients",
    "The answer of a site has a sum for each pair of them",
    "The job is invalid",
)
COVARIANCE_WORK: Final = Limit(
    "Regression",
    "Disclosure check of the covariance matrix: rows × (pairs of coefficients)², with at most 256 pairs",
    2_000_000_000,
    "products",
    "A site computes them in each step of the check",
    "Only the covariances within each predictor are saved",
)
TERM_NAME: Final = Limit(
    "Regression",
    "Name of a term that the script computes",
    200,
    "characters",
    "A site sends the names in the meta of one result",
    "The site declines",
)

SERIES_JOBS: Final = Limit(
    "Series of jobs",
    "Combinations of `--vary` and `--seeds`",
    256,
    "jobs",
    "One study approval and one report hold them all",
    "The command starts no job",
)
