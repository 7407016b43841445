"""Typed calls, topics and keys: a layer that turns values into the JSON of the bytes methods.

Values are converted in the program's own task or thread. ``conversion.py`` imports pydantic or
msgspec (``libraries.py``) when a declaration is made, and ``plain.py`` decides from the schema
whether a type's values can skip most of the sender's checks. The layers below see only bytes,
except that they recognize a declared error (``services/_rpc/error_payloads.py``).

The sender reads its own JSON back. ``round_trip.py`` compares the result with the value, down to
``leaves.py``, and ``places.py`` says where the type asks for a change. ``defaults.py`` finds the
defaults that cannot be read back.

``unset.py`` finds a model's unset fields, and ``marks.py`` marks them in white space after its
JSON. If validation moves or renames them, ``second_reading.py`` finds them again. Whatever shows a
value to people calls ``readable_value`` of ``_util/white_space.py``.

``binary.py`` writes a value whose bytes are not UTF-8, and so travel beside its JSON.

Terms:

declaration
    A ``Call``, ``StreamCall``, ``Topic`` or ``SharedValue``: a name with the types of its payloads.
declared error
    An exception that a ``Call`` lists. It reaches the caller as itself, and counts as an answer.
"""
