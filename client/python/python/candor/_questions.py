"""The module that pickles from the first release name for `Record`."""

from candor._requests import Record

__all__ = ["Record"]
