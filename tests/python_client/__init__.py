"""The Python client on real nodes. Its tests with simulated nodes are in clients/python/tests."""
