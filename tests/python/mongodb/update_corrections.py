"""Named corrections of mongomock's updates. A later correction wraps the earlier ones, so it runs first."""

from itertools import permutations

from mongomock import WriteError, collection, filtering
from mongomock.filtering import NOTHING, BsonComparable

from corrections import corrects, has_operators, unique
from databases import normalized

REMOVING = ("$unset", "$pop", "$pull", "$pullAll")
FOR_ARRAYS = ("$push", "$addToSet", "$pop", "$pull", "$pullAll")


def child(value, name):
    if isinstance(value, list) and name.isdigit() and int(name) < len(value):
        return value[int(name)]
    return value.get(name, NOTHING) if isinstance(value, dict) else NOTHING


def along(document, path):
    """Returns the document, and the value after each part of `path`."""
    values = [document]
    for name in path.split("."):
        values.append(child(values[-1], name))
    return values


def put(document, path, value):
    """Sets a field and creates its parents. Fails if a parent can have no such field."""
    name, _, rest = path.partition(".")
    if not (isinstance(document, dict) or isinstance(document, list) and name.isdigit()):
        raise WriteError("cannot create the field")
    if not rest or child(document, name) is NOTHING:
        collection._set_updater(document, name, {} if rest else normalized(value))
    if rest:
        put(child(document, name), rest, value)


def corrects_change(name, *operators):
    """Corrects `operators` for one field at a time. The correction's first argument applies the uncorrected change."""

    def install(correction):
        @corrects(name, collection.Collection, "_apply_update_document")
        def _(original, self, document, query, patch, inserts):
            def apply(document, operator, path, operand):
                original(self, document, query, {operator: {path: operand}}, inserts)

            for operator, fields in patch.items():
                for path, operand in fields.items():
                    if operator in operators and (inserts or operator != "$setOnInsert"):
                        correction(apply, document, operator, path, operand)
                    else:
                        apply(document, operator, path, operand)

    return install


@corrects_change("min-max-types", "$min", "$max")
def _(apply, document, operator, path, operand):
    values = [value for value in (along(document, path)[-1], operand) if value is not NOTHING]
    apply(document, "$set", path, (min if operator == "$min" else max)(values, key=BsonComparable))


@corrects_change("mul", "$mul")
def _(apply, document, operator, path, factor):
    apply(document, "$inc", path, 0)  # checks the type, and creates a missing field
    apply(document, "$set", path, along(document, path)[-1] * factor)


@corrects_change("add-each-twice", "$addToSet")
def _(apply, document, operator, path, operand):
    apply(document, operator, path, {"$each": unique(operand["$each"])} if has_operators(operand) else operand)


@corrects_change("pull-condition", "$pull")
def _(apply, document, operator, path, condition):
    array = along(document, path)[-1]
    if not isinstance(array, list) or not isinstance(condition, dict):
        apply(document, operator, path, condition)
    elif has_operators(condition):
        array[:] = [it for it in array if not filtering.filter_applies({"element": condition}, {"element": it})]
    else:
        array[:] = [it for it in array if not (isinstance(it, dict) and filtering.filter_applies(condition, it))]


@corrects_change("array-update-of-non-array", *FOR_ARRAYS)
def _(apply, document, operator, path, operand):
    value = along(document, path)[-1]
    if value is not NOTHING and not isinstance(value, list):
        raise WriteError("the field is no array")
    if value is not NOTHING or operator not in REMOVING:
        apply(document, operator, path, operand)


@corrects_change("update-path", "$set", "$setOnInsert", "$unset", "$inc", "$mul", "$min", "$max", *FOR_ARRAYS)
def _(apply, document, operator, path, operand):
    # mongomock computes the new value in a top-level field. Only the way along the path is replaced.
    *_, parent, value = along(document, path)
    flat = {} if value is NOTHING else {"field": value}
    apply(flat, operator, "field", operand)
    if flat or value is not NOTHING and isinstance(parent, list):
        put(document, path, flat.get("field"))
    elif value is not NOTHING:
        del parent[path.split(".")[-1]]
    elif operator != "$unset":
        put(normalized(document), path, None)  # only checks the path, in a copy


@corrects_change("rename-path", "$rename")
def _(apply, document, operator, path, target):
    *parents, value = along(document, path)
    if value is NOTHING:
        return put(normalized(document), path, None)  # only checks the path, in a copy
    if any(isinstance(parent, list) for parent in parents + along(document, target)[:-1]):
        raise WriteError("cannot rename in an array")
    put(document, target, parents[-1].pop(path.split(".")[-1]))


def refuse_overlaps(paths):
    if any(f"{one}.".startswith(f"{other}.") for one, other in permutations(paths, 2)):
        raise WriteError("two paths overlap")


@corrects("conflict", collection.Collection, "update_many")
@corrects("conflict", collection.Collection, "find_one_and_update")
def _(original, self, query, patch, **options):
    refuse_overlaps([path for fields in patch.values() for path in fields] + list(patch.get("$rename", {}).values()))
    return original(self, query, patch, **options)


def equalities(query):
    """Yields the paths and values that an upsert copies from its filter."""
    for path, condition in query.items():
        if path == "$and":
            yield from (pair for part in condition for pair in equalities(part))
        elif not has_operators(condition):
            yield path, condition
        else:
            yield from ((path, value) for value in condition.get("$all", []))
            if "$eq" in condition:
                yield path, condition["$eq"]
            if len(unique(condition.get("$in", []))) == 1:
                yield path, condition["$in"][0]


@corrects("upsert-fields", collection.Collection, "_expand_dots")
def _(original, self, query):
    fields = list(equalities(query))
    refuse_overlaps([path for path, _ in fields])
    return original(self, dict(fields))
