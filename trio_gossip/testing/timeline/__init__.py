"""``--gossip-timeline``: a page that draws a run of the test kit, from ``kit/activity.py``.

``page.py`` puts the page together. It begins with an overview on a true time scale, from
``overview.py``. Below it, ``sequence.py`` gives each line of the story a row of its own, because on
a true scale the microseconds around a fault would be a single pixel. ``files.py`` names the file.
"""
