"""Random documents and requests. Names and values come from small sets, so that filters often match."""

import random

NUMBERS = [-1, 0, 1, 1, 2, 2, 2.0, 2.5, 3]
STRINGS = ["", "a", "a", "ab", "Ab", "b", "b\n", "b\na", "é"]
SCALARS = NUMBERS + STRINGS + [None, None, None, True, False]
FIELDS = ["a", "b", "n", "s", "tags", "items"]
NAMED_PATHS = FIELDS + ["a", "b", "n", "s", "a.x", "a.y", "b.x", "a.x.y", "items.x", "items.y"]
PATHS = 2 * NAMED_PATHS + ["a.0", "a.1.x", "tags.0", "tags.2", "items.0.x"]
PATTERNS = ["^a", "^ab?", "^a|b", "^A", "b$", "^$", "b.a", "^.$", "a b", r"^\w+$", "[ab]{2}"]
TYPES = ["null", "bool", "number", "string", "array", "object"]
COMPARISONS = ["$gt", "$gte", "$lt", "$lte"]
INDEXES = [
    ["a"],
    ["b"],
    ["n"],
    ["s"],
    ["tags"],
    ["a.x"],
    ["items.x"],
    ["a.0"],
    ["tags.0"],
    ["n", "s"],
    ["s", "-n"],
    ["a", "b"],
    ["tags", "n"],
    ["n", "a"],
    ["items.x", "items.y"],
]

# The kinds of requests, and their number in each round. Each kind is a method of `Generator`. Writes are fewer,
# because a write takes as long as three queries.
ROUND = {
    "filter": 70,
    "sort": 18,
    "update": 12,
    "update_many": 1,
    "upsert": 1,
    "find_and_update": 1,
    "projection": 2,
    "distinct": 2,
    "group": 2,
}


def reachable(value, path):
    """Returns the values at `path`, and the elements of those that are arrays."""
    if not path:
        return [value] + (value if isinstance(value, list) else [])
    name, _, rest = path.partition(".")
    if isinstance(value, dict):
        return reachable(value[name], rest) if name in value else []
    if not isinstance(value, list):
        return []
    if name.isdigit():
        return reachable(value[int(name)], rest) if int(name) < len(value) else []
    return [found for element in value for found in reachable(element, path)]


class Generator(random.Random):
    """Generates one round: a small collection, its indexes, and requests. Requests have the format of the HTTP API."""

    def __init__(self, seed):
        super().__init__(seed)
        self.documents = [self.document(f"d{number}") for number in range(8)]
        self.indexes = [{"fields": fields, "sparse": self.chance(0.25)} for fields in self.sample(INDEXES, 4)]
        self.indexed_paths = [field.lstrip("-") for index in self.indexes for field in index["fields"]]

    def requests(self):
        kinds = [kind for kind, count in ROUND.items() for _ in range(count)]
        self.shuffle(kinds)
        return [(kind, getattr(self, kind)()) for kind in kinds]

    def chance(self, probability):
        return self.random() < probability

    def several(self, make, least=0, most=3):
        return [make() for _ in range(self.randint(least, most))]

    def value(self, depth=2):
        if depth == 0 or self.chance(0.5):
            return self.choice(SCALARS)
        return self.object(depth - 1) if self.chance(0.5) else self.several(lambda: self.value(depth - 1))

    def object(self, depth):
        return {name: self.value(depth) for name in "xy" if self.chance(0.7)}

    def document(self, id):
        fields = {
            "a": self.value(3),
            "b": self.value(),
            "items": self.several(lambda: self.object(1)),
            "n": self.choice(NUMBERS + [None]),
            "s": self.choice(STRINGS),
            "tags": self.several(lambda: self.choice(SCALARS)),
        }
        return {"_id": id} | {name: value for name, value in fields.items() if self.chance(0.85)}

    def path(self):
        return self.choice(self.indexed_paths if self.chance(0.5) else PATHS)

    def separate_paths(self, paths, count):
        """Returns at most `count` paths, of which none contains another."""
        chosen = list(dict.fromkeys(self.sample(paths, count)))
        return [path for path in chosen if not any(path.startswith(other + ".") for other in chosen)]

    def operand(self, path):
        present = reachable(self.documents, path)
        value = self.choice(present) if present and self.chance(0.9) else self.value(1)
        # The store refuses to compare an id with anything but a string or null.
        return str(value) if path == "_id" and value is not None else value

    def operators(self, path, depth=2):
        first = self.operator(path, depth)
        return first | self.operator(path, depth) if self.chance(0.15) else first

    def operator(self, path, depth):
        names = COMPARISONS + ["range", "$eq", "$ne", "$in", "$nin", "$all", "$exists", "$type", "$size", "$regex"]
        names += ["$not", "$elemMatch", "$elemMatch"] if depth else []
        name = self.choice(names)
        if name in ("$size", "$elemMatch") and path in ("n", "s"):
            name = self.choice(names)  # these fields are rarely arrays
        match name:
            case "range":
                return {self.choice(side): self.operand(path) for side in (COMPARISONS[:2], COMPARISONS[2:])}
            case "$all" if depth == 2 and self.chance(0.2):
                return {name: self.several(lambda: {"$elemMatch": self.element_condition(path, 0)}, 1, 2)}
            case "$in" | "$nin" | "$all":
                return {name: self.several(lambda: self.operand(path))}
            case "$exists":
                return {name: self.chance(0.5)}
            case "$type":
                return {name: self.choice(TYPES)}
            case "$size":
                return {name: self.randint(0, 3)}
            case "$regex":
                return {name: self.choice(PATTERNS)} | ({"$options": self.choice("imsx")} if self.chance(0.4) else {})
            case "$not":
                return {name: self.operators(path, depth - 1)}
            case "$elemMatch":
                return {name: self.element_condition(path, depth - 1)}
        return {name: self.operand(path)}

    def condition(self, path, depth=2):
        return self.operand(path) if self.chance(0.25) else self.operators(path, depth)

    def element_condition(self, path, depth):
        if self.chance(0.2 if path == "items" else 0.7):
            return self.operators(path, depth)
        fields = {name: self.condition(f"{path}.{name}", depth) for name in self.choice(["x", "y", "xy"])}
        return {"$or": [{name: fields[name]} for name in fields]} if self.chance(0.1) else fields

    def query(self, depth=2):
        if depth and self.chance(0.2):
            return {self.choice(["$and", "$or", "$or", "$nor"]): self.several(lambda: self.query(depth - 1), 1, 2)}
        if self.chance(0.03):
            return {"_id": self.operators("_id", 0)}
        if self.chance(0.15):
            *equal, last = self.index_paths()
            return {path: self.operand(path) for path in equal} | {last: self.condition(last)}
        return {path: self.condition(path) for path in self.several(self.path, 1, 1 + self.chance(0.3))}

    def wide_query(self):
        return {} if self.chance(0.4) else self.query()

    def index_paths(self):
        return [field.lstrip("-") for field in self.choice(self.indexes)["fields"]]

    def order(self):
        paths = self.index_paths() if self.chance(0.5) else dict.fromkeys(self.several(self.path, 1, 2))
        return [self.choice(["", "-"]) + path for path in [*paths] + ["_id"] * self.chance(0.1)]

    def patch(self):
        patch = {}
        # Nested paths often lead through a scalar or an array, and then the patch is refused.
        for path in self.separate_paths(PATHS + 5 * ["n", "tags", "tags", "items"], self.choice([1, 1, 2])):
            operator, operand = self.change(path)
            patch.setdefault(operator, {})[path] = operand
        return patch

    def change(self, path):
        general = ["$set", "$set", "$unset", "$min", "$max", "$rename"]
        for_numbers = ["$inc", "$mul"]
        for_arrays = ["$push", "$addToSet", "$pop", "$pull", "$pull", "$pullAll"]
        fitting = {"n": for_numbers, "tags": for_arrays, "items": for_arrays}.get(path, general)
        name = self.choice(fitting if self.chance(0.6) else general + for_numbers + for_arrays + ["$setOnInsert"])
        match name:
            case "$unset":
                return name, ""
            case "$inc" | "$mul":
                return name, self.choice(NUMBERS)
            case "$rename":
                return name, self.choice(["c", "c", "b", "b.y", "c.x"])
            case "$pop":
                return name, self.choice([1, -1])
            case "$pull" if self.chance(0.6):
                return name, self.element_condition(path, 1)
            case "$pullAll":
                return name, self.several(lambda: self.operand(path))
            case "$push" | "$addToSet" if self.chance(0.5):
                limit = {"$slice": self.randint(-3, 3)} if name == "$push" and self.chance(0.5) else {}
                return name, {"$each": self.several(lambda: self.operand(path))} | limit
        return name, self.operand(path)

    def filter(self):
        return {"filter": self.query()}

    def sort(self):
        request = {"filter": self.wide_query(), "sort": self.order()}
        if self.chance(0.2):
            request["skip"] = self.randint(1, 3)
        if self.chance(0.4):
            request["limit"] = self.randint(2, 5)  # the size of a page; all pages are read
        return request

    def update(self):
        return {"filter": {"_id": self.choice(self.documents)["_id"]}, "patch": self.patch()}

    def update_many(self):
        return {"filter": self.query(), "patch": self.patch()}

    def upsert(self):
        # The filter has an id, because each database generates other ids.
        fields = {path: self.condition(path, 0) for path in self.separate_paths(NAMED_PATHS, 2)}
        fields = {"$and": [fields]} if self.chance(0.2) else fields
        patch = self.patch() | ({"$setOnInsert": {"d": self.value()}} if self.chance(0.5) else {})
        return {"filter": {"_id": self.choice(["new", "new", "new", "d0"])} | fields, "patch": patch, "upsert": True}

    def find_and_update(self):
        returned = self.choice(["before", "after"])
        return {"filter": self.wide_query(), "patch": self.patch(), "sort": self.order(), "return": returned}

    def projection(self):
        fields = dict.fromkeys(self.separate_paths(NAMED_PATHS, 2), self.choice([0, 1]))
        return {"filter": self.wide_query(), "projection": fields | ({"_id": 0} if self.chance(0.2) else {})}

    def distinct(self):
        return {"filter": self.wide_query(), "field": self.path()}

    def group(self):
        result = {self.choice(["$sum", "$avg", "$min", "$max"]): "$" + self.choice(NAMED_PATHS + 6 * ["n"])}
        request = {"filter": self.wide_query(), "fields": {"count": {"$sum": 1}, "result": result}}
        if self.chance(0.85):
            request["by"] = "$" + self.choice(NAMED_PATHS)
        if self.chance(0.3):
            request["unwind"] = "$" + self.choice(["tags", "items", "a", "a.x"])
        return request
