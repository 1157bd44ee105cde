"""Benchmarks that drive third-party clients. `./x bench --only NAME` runs the module of that name."""
