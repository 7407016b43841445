"""Tag patterns and their results in Go's ``regexp``. ``make peers`` checks them against Serf."""

TAGS = {"host": "web-01", "city": "Zürich \u212a", "odd": "a]{,2}.", "long": "a" * 200 + "!"}

MATCHING = {
    "host": [
        *(r"web-\d{2}", r"web-[\d]+", r"(?:web|db)-01", r"^web(-\d+)?$", r"\bweb\b", r"w\Be"),
        *(r"\Aweb.*?\z", r"^[[:alpha:]]{2,3}-[^\D]{1,}$", r"(?i:WE)b", r"w(?i)EB", r"(?P<n>web)"),
        *(r"\x77\x{65}\142", r"^\pL+\p{Pd}\PL\p{^L}$", r"[\w-.]{6}", r"(?msU)^web", r"(|x)*web"),
        *(
            r"x{0}web",
            r"^*web",
            r"[[:^digit:]]-",
            r"^.{1,1000}$",
            r"b\-0",
            r"\p{Any}",
            "x|",
            "\t?w",
        ),
    ],
    "city": [r"(?i)ZÜR", r"^\p{Lu}\p{Ll}+\s", r"Z\Wr", r"(?i) k$", r"Z\b", r"(?i) [a-z]"],
    "odd": [r"[]]", r"]{,2}", r"\Q{,2}.\E$", r"\Q}.", r"[^]a]"],
    "long": [r"(a+)+!", "a*" * 50 + "!", r"^(a|aa){100,}!", r"^(.*)*$"],
    "missing": [r"^$", r"\B"],
}
NOT_MATCHING = {
    "host": [r"\d{3}", r"(?i:w)EB", r"(?i)w(?-i)EB", r"\bweb\B", r"^eb", r"\s", r"(?i)[^W]eb"],
    "city": [r"^\w+ ", r"ZÜR", r" K"],
    "odd": [r"\Qa.\E", r"]{01}"],
    "long": [r"(a+)+$", "(a|a)" * 30 + "$", r"^(a*)*b", r"a{201}"],
    "missing": [r"\b", "."],
}
INVALID = [
    *("(", "web)", "[w", "w\\", "*w", "w**", "w{1}{1}", "w{2,1}", "w{0,1001}", "(w{0,40}){0,40}"),
    *(r"(w)?\1?", "(?!x)", "(?<!x)w", "(?x)w", "(?-)w", "[z-a]?", r"[a-\d]?", "[[:nope:]]?"),
    *(r"\Z", r"\y?", r"\x{110000}?", r"\p{Nope}?", r"[\b]?"),
]
"""Most of these would match the tag ``host`` if they were accepted."""

CASES = [
    (tag, pattern, table is MATCHING)
    for table in (MATCHING, NOT_MATCHING)
    for tag, patterns in table.items()
    for pattern in patterns
]
