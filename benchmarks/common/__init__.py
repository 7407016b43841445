"""The parts that the scripts share: statistics, tables, child processes and contenders."""
