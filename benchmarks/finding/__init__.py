"""Programs with one mistake each, and the injectors that ``bench_finding.py`` tries on them."""
