"""The benchmarks of `./x bench`. `catalog` lists the parts, and `__main__` runs them."""
