"""Reduces a failing case to a small one."""


def smaller(value):
    """Yields copies of `value` that lack one element or one field. Ids stay."""
    if isinstance(value, list):
        for at in range(len(value)):
            yield value[:at] + value[at + 1 :]
        for at, element in enumerate(value):
            yield from (value[:at] + [part] + value[at + 1 :] for part in smaller(element))
    elif isinstance(value, dict):
        for name in value:
            if name not in ("_id", "$regex", "$each"):
                yield {other: value[other] for other in value if other != name}
            # An operator with an empty operand is often invalid, and would fail for another reason.
            yield from (value | {name: part} for part in smaller(value[name]) if part or name[0] != "$")


def smaller_cases(case):
    for documents in smaller(case.documents):
        yield case._replace(documents=documents)
    for name in ("filter", "sort", "patch", "projection"):
        for part in smaller(case.request.get(name)):
            if part or name == "filter":
                yield case._replace(request=case.request | {name: part})


def shrink(case, fails):
    """Removes parts of `case` while `fails(case)` stays true."""
    while found := next(filter(fails, smaller_cases(case)), None):
        case = found
    return case
