"""Short rows that compare this build with a baseline build and with a floor: `./x bench --quick`.

All three run side by side and take turns. A ratio compares the samples of one round, so a drifting machine cancels out.
"""
