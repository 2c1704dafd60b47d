"""Write a query's rows to Parquet once, and print the process's peak memory in bytes.

Usage: query_once.py pandas|fedjob URL QUERY FOLDER
"""

import sys
from pathlib import Path


def main(reader: str, url: str, query: str, folder: Path) -> None:
    if reader == "pandas":
        import pandas as pd

        with_driver = url.replace("postgresql:", "postgresql+psycopg:").replace("mariadb:", "mariadb+pymysql:")
        pd.read_sql(query, with_driver).to_parquet(folder / "cohort.parquet")
    else:
        from fedjob.api.snapshot_orders import Orders
        from fedjob.api.v1alpha1.database import QueryLimits
        from fedjob.databases.snapshot import provide_snapshot

        provide_snapshot(Orders(url=url, query=query, limits=QueryLimits()), folder)
    print(int(Path("/proc/self/status").read_text(encoding="ascii").split("VmHWM:")[1].split()[0]) * 1024)


if __name__ == "__main__":
    main(sys.argv[1], sys.argv[2], sys.argv[3], Path(sys.argv[4]))
