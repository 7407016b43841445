"""Finding the cluster on real hosts: beacons, searches, and refusals by its members.

``_runtime/join.py`` resolves the seeds. The engine retries those with a port, and this package
searches the hosts of the others. ``lan.py`` finds seeds by broadcast, ``refusals.py`` keeps a
refused member unready, and ``_runtime/own_address.py`` chooses the advertised address.
``network_wait.py`` holds back the jobs of a member that could ask none of its seeds.
``tests/runtime/finding/histories.py`` plays random start-ups.
"""
