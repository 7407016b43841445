"""Reading a member's Prometheus metrics in tests."""

from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families

from trio_gossip.metrics import PREFIX, ClusterCollector


def registered(cluster):
    registry = CollectorRegistry()
    registry.register(ClusterCollector(cluster))
    return registry


def own_labels(sample):
    return [value for name, value in sample.labels.items() if name not in ("cluster", "member")]


def samples(text):
    """Return the sample values by name and labels, omitting the two labels common to all."""
    return {
        (sample.name.removeprefix(PREFIX), *own_labels(sample)): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def troubles(cluster):
    found = samples(generate_latest(registered(cluster)).decode())
    return {key[1]: value for key, value in found.items() if key[0] == "trouble"}
