"""Anti-entropy: push/pull and digest comparisons that reconcile two members' tables."""
