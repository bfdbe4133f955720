"""Named corrections of mongomock's sorts, projections and aggregation."""

from mongomock import aggregate, collection, filtering, helpers
from mongomock.filtering import NOTHING, BsonComparable

from corrections import corrects, elements, unique, unwrapped


def sort_values(value, names):
    """Returns the values that a document can be sorted by. NOTHING stands for an empty array."""
    if not names:
        return elements(value) or [NOTHING]
    name, *rest = names
    if not isinstance(value, list):
        return sort_values(value.get(name), rest) if isinstance(value, dict) else [None]
    if name.isdigit() and int(name) < len(value):
        return sort_values(value[int(name)], rest) if rest else [value[int(name)]]
    return [found for it in value for found in sort_values(it if isinstance(it, dict) else None, names)] or [None]


def sort_keys(path, document):
    return [(0,) if it is NOTHING else (1, BsonComparable(it)) for it in sort_values(document, path.split("."))]


@corrects("sort-by-array", collection.Collection, "_get_dataset")
def _(original, self, query, order, fields, container):
    documents = list(self._iter_documents(query))
    for path, direction in reversed(order or []):
        pick = max if direction < 0 else min
        documents.sort(key=lambda document: pick(sort_keys(path, document)), reverse=direction < 0)
    return (self._copy_only_fields(document, fields, container) for document in documents)


@corrects("projection-into-scalar", collection, "_project_by_spec")
def _(original, value, paths, is_include, container):
    def stays(part):
        return isinstance(part, (dict, list)) or not is_include

    if isinstance(value, list):
        return [collection._project_by_spec(it, paths, is_include, container) for it in value if stays(it)]
    if not isinstance(value, dict):
        return value
    nested = [name for name in value if isinstance(paths.get(name), dict) and stays(value[name])]
    parts = {name: collection._project_by_spec(value[name], paths[name], is_include, container) for name in nested}
    return original(value, paths, is_include, container) | parts


@corrects("distinct-nested", collection.Cursor, "distinct")
def _(original, cursor, path):
    found = [unwrapped(value) for document in cursor for value in filtering.iter_key_candidates(path, document)]
    return unique([element for value in found if value is not NOTHING for element in elements(value)])


@corrects("group-of-nothing", aggregate._PIPELINE_HANDLERS, "$group")
def _(original, documents, database, options):
    return original(documents, database, options) if documents else []


@corrects("group-path", helpers, "get_value_by_dot")
def _(original, document, path, can_generate_array=False):
    def follow(value, names):
        if not names:
            return value
        if isinstance(value, list):
            return [found for it in value if isinstance(it, dict) and (found := follow(it, names)) is not NOTHING]
        return follow(value.get(names[0], NOTHING), names[1:]) if isinstance(value, dict) else NOTHING

    found = follow(document, path.split(".")) if can_generate_array else original(document, path)
    if found is NOTHING:
        raise KeyError(path)
    return found


@corrects("min-max-types", aggregate, "_group_operation")
def _(original, values, pick):
    return original(values, lambda present: pick(present, key=BsonComparable))
