"""The first job's script: summarize the hospital's training rows."""

import os

import data

import fedjob


def main():
    fedjob.init()
    train, _ = data.load(os.environ["FEDJOB_DATA"], fedjob.get_site_name())
    fedjob.send_statistics(train)


if __name__ == "__main__":
    main()
