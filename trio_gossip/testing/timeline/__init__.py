"""``--gossip-timeline``: a page that draws a run of the test kit, from its story and its bars.

``page.py`` joins ``overview.py``, on a true time scale, and ``sequence.py``, with a row for each
line, where a true scale would hide the microseconds around a fault. ``files.py`` names the file.
"""
