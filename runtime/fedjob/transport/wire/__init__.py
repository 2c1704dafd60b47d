"""mTLS gRPC: messages, framing, server and client channel. The only package that imports grpc."""

import os

from ...trust.security.tls import SERVER_ENVIRONMENT

# gRPC reads these variables only on its first import. SERVER_ENVIRONMENT restricts a server to TLS 1.3; clients ignore it.
for _name, _value in SERVER_ENVIRONMENT.items():
    os.environ.setdefault(_name, _value)
# Training scripts fork data loaders. These never use the connection, and gRPC could not survive the fork anyway.
os.environ.setdefault("GRPC_ENABLE_FORK_SUPPORT", "0")
