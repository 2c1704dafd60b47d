"""Fill an empty database with invented patients, in four tables of the OMOP Common Data Model."""

import argparse
import math
import random
from collections import defaultdict
from datetime import date, timedelta
from decimal import Decimal

import sqlalchemy as sa

MALE, FEMALE = 8507, 8532
TYPE_2_DIABETES, HYPERTENSION = 201826, 320128
HBA1C = 3004410
CLINICS = ("Diabetologie Süd", "Médecine générale", "Poradnia Łąkowa")

metadata = sa.MetaData()


def define_table(name, key, **columns):
    others = (sa.Column(column, kind) for column, kind in columns.items())
    return sa.Table(name, metadata, sa.Column(key, sa.Integer, primary_key=True, autoincrement=False), *others)


person = define_table("person", "person_id", gender_concept_id=sa.Integer, year_of_birth=sa.Integer)
condition = define_table(
    "condition_occurrence",
    "condition_occurrence_id",
    person_id=sa.Integer,
    condition_concept_id=sa.Integer,
    condition_start_date=sa.Date,
    condition_source_value=sa.Unicode(50),
)
measurement = define_table(
    "measurement",
    "measurement_id",
    person_id=sa.Integer,
    measurement_concept_id=sa.Integer,
    value_as_number=sa.Numeric(6, 2),
)
death = define_table("death", "person_id", death_date=sa.Date)


def invent_rows(patients, seed):
    """Return the rows of each table. The risk of death rises with age and HbA1c."""
    rng = random.Random(seed)
    rows = defaultdict(list)
    for person_id in range(1, patients + 1):
        age = rng.randint(35, 89)
        rows[person].append((person_id, rng.choice((MALE, FEMALE)), 2020 - age))

        diagnosed = date(2020, 1, 1) + timedelta(rng.randrange(366))
        concept = TYPE_2_DIABETES if rng.random() < 0.7 else HYPERTENSION
        rows[condition].append((person_id, person_id, concept, diagnosed, rng.choice(CLINICS)))

        hba1c = rng.gauss(7.6, 1.2)
        if rng.random() < 0.85:
            rows[measurement].append((person_id, person_id, HBA1C, Decimal(f"{hba1c:.2f}")))

        log_odds = -1.2 + 0.05 * (age - 62) + 0.4 * (hba1c - 7.6)
        if rng.random() < 1 / (1 + math.exp(-log_odds)):
            rows[death].append((person_id, diagnosed + timedelta(rng.randint(1, 1800))))
    return rows


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("url", help="in SQLAlchemy's form, such as sqlite:///north.db or mariadb+pymysql://…")
    parser.add_argument("--patients", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=0)
    arguments = parser.parse_args()

    with sa.create_engine(arguments.url, poolclass=sa.NullPool).begin() as connection:
        metadata.create_all(connection, checkfirst=False)  # fails rather than add to existing tables
        for table, rows in invent_rows(arguments.patients, arguments.seed).items():
            connection.execute(table.insert(), [dict(zip(table.columns.keys(), row, strict=True)) for row in rows])


if __name__ == "__main__":
    main()
