"""Which DNS servers the pods of jobs may query."""

import pytest

from fedjob_operator.cluster_dns import NODE_LOCAL_DNS, peers
from fedjob_operator.settings import KUBE_DNS

SEARCH = "search hospital.svc.cluster.local svc.cluster.local cluster.local\n"


@pytest.mark.parametrize(
    ("resolv_conf", "cidrs"),
    [
        (SEARCH + "nameserver 169.254.20.10\noptions ndots:5\n", ["169.254.20.10/32"]),
        ("nameserver 34.118.224.10\n" + SEARCH, ["34.118.224.10/32"]),
        (SEARCH + "nameserver fd00:10:96::a\n", ["fd00:10:96::a/128"]),
        (SEARCH + "# nameserver 192.0.2.1\nnameserver 10.96.0.10\nnameserver 192.0.2.53\n", ["10.96.0.10/32"]),
        ("search example.com\nnameserver 192.0.2.53\n", []),  # the node's own file
        (SEARCH + "nameserver 0.0.0.0/0\n", []),
        ("", []),
    ],
)
def test_kube_dns_stands_for_the_server_that_the_kubelet_names(resolv_conf, cidrs):
    blocks = [{"ipBlock": {"cidr": cidr}} for cidr in cidrs]
    assert peers([KUBE_DNS], resolv_conf, "hospital") == (KUBE_DNS, NODE_LOCAL_DNS, *blocks)


@pytest.mark.parametrize("listed", [(), ({"ipBlock": {"cidr": "10.1.2.3/32"}},)])
def test_a_list_without_kube_dns_is_not_extended(listed):
    assert peers(listed, SEARCH + "nameserver 169.254.20.10\n", "hospital") == listed
