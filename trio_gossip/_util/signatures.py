"""Signatures and annotations of a program's code, which may name what only type checkers import."""

import inspect
import sys
from functools import partial

if sys.version_info >= (3, 14):
    from annotationlib import Format

    signature_of = partial(inspect.signature, annotation_format=Format.FORWARDREF)
    annotations_of = partial(inspect.get_annotations, format=Format.FORWARDREF)
else:
    signature_of = partial(inspect.signature)
    annotations_of = partial(inspect.get_annotations)
