"""The failure detector: probes, suspicions and the verdicts that follow from them."""
