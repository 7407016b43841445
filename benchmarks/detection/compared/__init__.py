"""The cases of ``--compare``, which make one table with a column for each contender."""
