"""Named corrections of mongomock. Each correction wraps a function of mongomock, and can be switched on alone.

The page "Coming from MongoDB" explains each name. A run with a real MongoDB checks the corrections themselves.
"""

import datetime
import functools
import json
import operator
import re

from mongomock import filtering
from mongomock.filtering import NOTHING

from databases import Case, Mongomock

NAMES = []
LOGICAL = ("$and", "$or", "$nor")
OPERATORS = filtering._filterer_inst._operator_map
active = set()


def run(mock, case, names):
    """Runs `case` on mongomock with the corrections `names`."""
    active.clear()
    active.update(names)
    return mock.run(case)


def corrects(name, owner, attribute):
    """Replaces a function of `owner` while `name` is active. The replacement receives the original function first."""

    def install(replacement):
        original = owner[attribute] if isinstance(owner, dict) else getattr(owner, attribute)

        def switch(*arguments, **options):
            return replacement(original, *arguments, **options) if name in active else original(*arguments, **options)

        (operator.setitem if isinstance(owner, dict) else setattr)(owner, attribute, switch)
        if name not in NAMES:
            NAMES.append(name)
        return replacement

    return install


def has_operators(condition):
    return isinstance(condition, dict) and any(name[0] == "$" and name not in LOGICAL for name in condition)


def elements(value):
    return value if isinstance(value, list) else [value]


def unique(values):
    return [value for at, value in enumerate(values) if value not in values[:at]]


def single_operators(condition):
    options = {"$options": condition["$options"]} if "$options" in condition else {}
    return [{name: it} | (options if name == "$regex" else {}) for name, it in condition.items() if name != "$options"]


def negated(condition):
    """Returns the condition that a negative operator negates, or None for other operators."""
    match condition:
        case {"$ne": value}:
            return {"$eq": value}
        case {"$nin": values}:
            return {"$in": values}
        case {"$not": inner}:
            return inner
        case {"$exists": False}:
            return {"$exists": True}


# Filters

# Dates stand in for booleans: dates equal no number, and also sort after all other JSON types.
DATES = (datetime.datetime(2000, 1, 1), datetime.datetime(2001, 1, 1))


def swap_booleans_and_dates(value):
    if isinstance(value, dict):
        return {name: it if name == "$exists" else swap_booleans_and_dates(it) for name, it in value.items()}
    if isinstance(value, list):
        return [swap_booleans_and_dates(it) for it in value]
    if isinstance(value, bool):
        return DATES[value]
    return value == DATES[1] if isinstance(value, datetime.datetime) else value


@functools.lru_cache(maxsize=1)  # the documents stay the same until the next write
def swapped_documents(text):
    return swap_booleans_and_dates(json.loads(text))


@corrects("true-is-one", Mongomock, "run")
def _(original, mock, case):
    case = Case(case.kind, swap_booleans_and_dates(case.request), swapped_documents(json.dumps(case.documents)))
    return swap_booleans_and_dates(original(mock, case))


@corrects("true-is-one", filtering.TYPE_MAP, "bool")
def _(original, value):
    return value in DATES


@corrects("type-null", OPERATORS, "$type")
def _(original, value, name):
    return None in elements(value) if name == "null" else original(value, name)


@corrects("size-of-non-array", OPERATORS, "$size")
def _(original, value, size):
    return isinstance(value, list) and original(value, size)


# This change follows the store instead of MongoDB: see the rule of the same name in quirks.py.
@corrects("regex-final-newline", OPERATORS, "$regex")
def _(original, value, pattern):
    pattern = re.compile(pattern)
    end = "$" if pattern.flags & re.MULTILINE else r"\Z"
    return original(value, re.compile(pattern.pattern.replace("$", end), pattern.flags))


@corrects("regex-ascii", OPERATORS, "$regex")
def _(original, value, pattern):
    pattern = re.compile(pattern)
    return original(value, re.compile(pattern.pattern, pattern.flags & ~re.UNICODE | re.ASCII))


for comparison in ("$eq", "$gt", "$gte", "$lt", "$lte"):

    @corrects("array-operand", OPERATORS, comparison)
    def _(original, value, operand):
        return (
            original(value, operand)
            or isinstance(operand, list)
            and any(original(it, operand) for it in elements(value))
        )


@corrects("array-operand", OPERATORS, "$in")
def _(original, value, operands):
    return original(value, operands) or value in operands


@corrects("missing-is-null", OPERATORS, "$gte")
@corrects("missing-is-null", OPERATORS, "$lte")
def _(original, value, operand):
    return original(None if value is NOTHING else value, operand)


@corrects("missing-is-null", filtering, "iter_key_candidates")
def _(original, path, value):
    return [NOTHING] if path and not isinstance(value, (dict, list)) else original(path, value)


def rewrites(name):
    """Corrects mongomock with a function that turns a path and its operators into an equivalent filter, or None."""

    def install(rewrite):
        @corrects(name, filtering._Filterer, "apply")
        def _(original, filterer, query, document):
            for path, condition in query.items():
                other = path[0] != "$" and isinstance(condition, dict) and rewrite(path, condition)
                if not (filterer.apply(other, document) if other else original(filterer, {path: condition}, document)):
                    return False
            return True

    return install


@rewrites("empty-object")
def _(path, condition):
    if not condition:
        return {path: {"$eq": {}}}


@rewrites("negation")
def _(path, condition):
    if len(condition) == 1 and (positive := negated(condition)):
        return {"$nor": [{path: positive}]}


@rewrites("all")
def _(path, condition):
    if list(condition) == ["$all"]:
        return {"$and": [{path: value} for value in condition["$all"]]} if condition["$all"] else {"$nor": [{}]}


@rewrites("several-operators")
def _(path, condition):
    if len(condition) > 1 + ("$options" in condition) and has_operators(condition):
        return {"$and": [{path: single} for single in single_operators(condition)]}


def array_matches(array, condition):
    """Applies operators to an array as a whole, without a look at its single elements."""
    if len(singles := single_operators(condition)) > 1:
        return all(array_matches(array, single) for single in singles)
    if positive := negated(condition):
        return not array_matches(array, positive)
    name, operand = next(iter(singles[0].items()))
    match name:
        case "$in":
            return array in operand
        case "$all":
            return bool(operand) and all(array == it for it in operand)
        case "$type":
            return operand == "array"
        case "$size" | "$exists" | "$elemMatch":
            return OPERATORS[name](array, operand)
    compare = filtering.SORTING_OPERATOR_MAP.get(name, operator.eq)
    return filtering.bson_compare(compare, array, operand, can_compare_types=False)


def element_matches(element, condition):
    if not has_operators(condition):
        return isinstance(element, dict) and filtering.filter_applies(condition, element)
    if isinstance(element, list):
        return array_matches(element, condition)
    return filtering.filter_applies({"element": condition}, {"element": element})


@corrects("elem-match", OPERATORS, "$elemMatch")
def _(original, value, condition):
    return isinstance(value, list) and any(element_matches(element, condition) for element in value)


class WholeArray:
    """Hides an array from mongomock, which would look at its elements."""

    def __init__(self, array):
        self.array = array

    def __eq__(self, other):
        return self.array == other


def unwrapped(value):
    return value.array if isinstance(value, WholeArray) else value


@corrects("position", filtering, "_iter_key_candidates_sublist")
def _(original, path, array):
    name, _, rest = path.partition(".")
    if not name.isdigit():
        return original(path, array)
    if int(name) >= len(array):  # the number can also be the name of a field
        return [found for it in array if isinstance(it, dict) for found in filtering.iter_key_candidates(path, it)]
    element = array[int(name)]
    if rest:
        return original(path, array) if isinstance(element, (dict, list)) else []
    return [WholeArray(element) if isinstance(element, list) else element]


for each_name in OPERATORS:

    @corrects("position", OPERATORS, each_name)
    def _(original, value, operand, name=each_name):
        return (
            array_matches(value.array, {name: operand}) if isinstance(value, WholeArray) else original(value, operand)
        )
