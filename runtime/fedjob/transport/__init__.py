"""How models travel: content-addressed files in chunks, over mTLS gRPC."""
