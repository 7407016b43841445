"""What is believed of members, and why."""
