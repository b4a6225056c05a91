"""The workloads of `headline.py`."""
