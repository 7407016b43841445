"""The settings of a member, their profiles, and their validation."""
