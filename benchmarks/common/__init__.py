"""The parts that the scripts share: statistics, tables and child processes."""
