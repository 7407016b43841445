"""The setting ``quorum``, sans-IO: which listed hosts respond, and the lease that follows."""
