"""Sans-IO protocols on top of membership.

State, key rotation, jobs, presence, hints and Serf run inside the engine. RPC, topics, expiring
maps and the search for a cluster run beside it.
"""
