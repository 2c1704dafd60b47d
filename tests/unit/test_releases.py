"""The rule for mixed versions."""

import pytest

from fedjob import __version__
from fedjob.base.releases import explain_unsupported


@pytest.mark.parametrize("version", ["0.5.0", "0.5.3", "0.10.0", "1.0.0", "0.7.0.dev1+g12ab", __version__])
def test_the_oldest_supported_release_and_later_ones_are_accepted(version):
    assert explain_unsupported("the site", version, "upgrade it") is None


def test_an_older_release_is_rejected_with_both_versions_and_the_remedy():
    expected = f"the site has fedjob 0.4.9, but fedjob {__version__} needs 0.5 or later; upgrade it"
    assert explain_unsupported("the site", "0.4.9", "upgrade it") == expected


@pytest.mark.parametrize("version", ["", "latest", "5", "0.5.0\n\x1b[2J", "9" * 20 + ".0"])
def test_an_invalid_version_is_rejected_without_being_quoted(version):
    assert explain_unsupported("the site", version, "upgrade it").startswith("the site has an unknown version")
