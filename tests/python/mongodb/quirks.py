"""Named differences between the store and MongoDB.

A rule about documents never excuses a whole case. The case runs again without the documents that the rule selects,
and must then have equal results.
"""

from databases import REFUSED, text
from generator import reachable


def conditions(query):
    for name, condition in query.items():
        yield from (pair for part in condition for pair in conditions(part)) if name[0] == "$" else [(name, condition)]


def sort_paths(request):
    return [path.lstrip("-") for path in request.get("sort", [])]


def steps_into_arrays(document, paths):
    """Yields each array that one of `paths` goes through, and the remaining names of that path."""
    for path in paths:
        names = path.split(".")
        for at in range(1, len(names)):
            yield from ((it, names[at:]) for it in reachable(document, ".".join(names[:at])) if isinstance(it, list))


def meets_array(document, path):
    return any(steps_into_arrays(document, [path + ".end"]))


def sort_by_two_arrays(request, document):
    return sum(meets_array(document, path) for path in sort_paths(request)) > 1


def sort_empty_at_position(request, document):
    return any(path[-1].isdigit() and [] in reachable(document, path) for path in sort_paths(request))


def paths_with(request, part):
    """Returns the paths whose condition has `part` in its JSON text."""
    pulled = request.get("patch", {}).get("$pull", {}).items()
    return [path for path, condition in [*conditions(request["filter"]), *pulled] if part in text(condition)]


def null_at_position(request, document):
    steps = steps_into_arrays(document, paths_with(request, "null"))
    return any(rest[0].isdigit() and any(isinstance(it, dict) for it in array) for array, rest in steps)


def has_nested_array(value):
    if isinstance(value, list):
        return any(isinstance(it, list) or has_nested_array(it) for it in value)
    return isinstance(value, dict) and any(map(has_nested_array, value.values()))


def fields_of_nested_array(request, document):
    paths = [path for first in ("x", "y", "$or") for path in paths_with(request, f'"$elemMatch": {{"{first}"')]
    return any(has_nested_array(value) for path in paths for value in reachable(document, path))


def regex_final_newline(request, document):
    return any('\\n"' in text(reachable(document, path)) for path in paths_with(request, '$"'))


def pull_not(request, result):
    pulled = request.get("patch", {}).get("$pull", {}).values()
    return result == REFUSED and any(isinstance(it, dict) and "$not" in it for it in pulled)


def upsert_impossible_filter(request, result):
    return "upsert" in request and any(f'"{name}": []' in text(request["filter"]) for name in ("$in", "$all"))


DOCUMENT_RULES = {
    "sort-by-two-arrays": sort_by_two_arrays,
    "sort-empty-at-position": sort_empty_at_position,
    "regex-final-newline": regex_final_newline,
    "fields-of-nested-array": fields_of_nested_array,
    "null-at-position": null_at_position,
}
# These rules receive MongoDB's result.
REQUEST_RULES = {"pull-not": pull_not, "upsert-impossible-filter": upsert_impossible_filter}
NAMES = [*DOCUMENT_RULES, *REQUEST_RULES]
