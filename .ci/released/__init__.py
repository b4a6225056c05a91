"""Runs the programs of the last release against today's: see `run`."""
