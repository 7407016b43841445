"""The messages of exception groups."""

from trio_gossip._model.error_groups import ERRORS_NAMED_MAX, message_of


class UnprintableError(Exception):
    def __str__(self):
        raise RuntimeError


class BatchError(ExceptionGroup):
    pass


def test_errors_that_are_alike_are_named_once():
    group = ExceptionGroup("tasks", [OSError("full"), OSError("full"), KeyError()])
    assert message_of(group) == "tasks: OSError: full; KeyError"


def test_a_large_group_names_its_first_errors_and_counts_the_others():
    group = ExceptionGroup("tasks", [ValueError(number) for number in range(ERRORS_NAMED_MAX + 3)])
    assert message_of(group).endswith(f"ValueError: {ERRORS_NAMED_MAX - 1}; and 3 more")


def test_an_error_without_a_usable_message_is_still_named():
    assert message_of(ExceptionGroup("tasks", [UnprintableError()])) == "tasks: UnprintableError"


def test_a_group_of_its_own_class_keeps_its_name():
    group = ExceptionGroup("tasks", [BatchError("import failed", [OSError()])])
    assert message_of(group).startswith("tasks: BatchError: import failed")
