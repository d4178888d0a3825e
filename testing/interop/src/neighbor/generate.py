"""Requests from the product's own descriptions: `COMMAND DOCS`, the `.proto` files, OpenAPI and the tables of routes.

Nothing here names a command, so a new one is covered without a change.
"""
import base64, gzip, json, random, re, struct
from pathlib import Path
from typing import Callable, NamedTuple

from wire import command, varint

ROOT = Path(__file__).parents[4]
PROTOS = ROOT / "base/proto/proto"
# The routes that OpenAPI does not describe: etcd's calls as JSON, and pages such as `/version` and the console.
JSON_ROUTES = ROOT / "server/api/src/json_api/routes.rs"
PAGE_ROUTES = ROOT / "server/management/src/routes.rs"
CONSOLE_FILES = ROOT / "server/management/src/console/pages.rs"
SHAPES = ["plain", "long", "numerous", "repeated"]
INTEGERS = [0, 1, 1, 2, -1, 1000, 10**6, 2**28 - 1, 2**63 - 1]
# It does not compress, so it needs its full size on a disk.
NOISE = random.Random(0).randbytes(500_000).hex().encode()
# Values with a syntax of their own, by the name of their argument.
SPECIAL = {
    "script": ["for i = 1, 3e6 do end", "return redis.call('rename', 'k' .. math.random(50), string.rep('x', 1e6))",
               "return {string.rep('x', 1e7)}", "for i = 1, 200 do redis.call('publish', 'big', ARGV[1] or '') end"],
    "id": ["0", ">", "*", "$"], "min": ["-inf", "-"], "max": ["+inf", "+"], "start": ["0", "-"], "stop": ["-1"],
    "end": ["-1", "+"], "group": ["big"], "cursor": ["0"], "timeout": ["0"], "encoding": ["i64"], "bit": ["1"],
}


class Method(NamedTuple):
    protocol: str
    group: str
    name: str
    # Makes a request from `Values`: bytes for Redis, and else the method, the path, the headers and the body.
    build: Callable


class Values:
    """The values of one request. Requests with the same seed differ only in the names that have their `serial`."""

    def __init__(self, seed, shape, serial, known):
        self.random, self.shape, self.serial, self.known = random.Random(seed), shape, serial, known
        self.count = self.random.choice([120, 300, 5000, 50_000]) if shape in ("numerous", "repeated") else 1
        self.position, self.is_in_list = 0, False

    def maybe(self):
        return self.random.random() < 0.4

    def padding_bytes(self):
        """How much to add to a message without changing its meaning. A small part of it can keep all of it in memory."""
        return self.random.choice([0, 0, 0, 3000, 60_000, 1_400_000])

    def integer(self):
        return self.random.choice(INTEGERS)

    def text(self, max_bytes=len(NOISE)):
        """`big` and `k0` to `k49` exist."""
        number = self.serial * self.count + self.position
        if self.shape == "long" and self.maybe():
            return b"%d" % number + NOISE[:min(self.random.choice([500, 50_000, len(NOISE)]), max_bytes)]
        is_numbered = self.maybe() or self.is_in_list and self.shape == "numerous"
        return b"k%d" % number if is_numbered else b"big"

    def several(self, make):
        if self.is_in_list:
            return [make()]
        self.is_in_list = True
        if self.shape == "repeated":
            items = [make()] * self.count
        else:
            items = [make() for self.position in range(self.count)]
        self.is_in_list = False
        return items


def redis_argument(argument, values):
    flags, kind, name = argument.get("flags", []), argument["type"], argument["name"]
    if "optional" in flags and not values.maybe():
        return []
    token = [argument["token"]] if "token" in argument else []

    def one():
        if kind == "pure-token":
            return []
        if kind == "block":
            return [part for inner in argument["arguments"] for part in redis_argument(inner, values)]
        if kind == "oneof":
            return redis_argument(values.random.choice(argument["arguments"]), values)
        if name in values.known:
            return [values.known[name]]
        if name in SPECIAL:
            return [values.random.choice(SPECIAL[name])]
        if name.startswith("num"):
            return [values.count]
        if kind == "pattern":
            return [b"*[bk" + values.text() + b"]*"]
        return [values.text() if kind in ("key", "string") else values.integer()]

    if "multiple_token" in flags:
        return [part for item in values.several(one) for part in token + item]
    return token + ([part for item in values.several(one) for part in item] if "multiple" in flags else one())


def redis_methods(docs):
    for name, entry in sorted(docs.items()):
        def build(values, name=name, arguments=entry.get("arguments", [])):
            return command(name.split("|") + [part for one in arguments for part in redis_argument(one, values)])
        yield from redis_methods(entry.get("subcommands", {}))
        yield Method("redis", entry.get("group", ""), name, build)


def protobuf(messages, name, values, depth=0):
    def one(kind, number):
        if kind not in ("bytes", "string", *messages):
            return varint(number << 3) + varint(1 if kind == "bool" else values.integer())
        data = protobuf(messages, kind, values, depth + 1) if kind in messages else values.text()
        return varint(number << 3 | 2) + varint(len(data)) + data

    fields = []
    for is_list, kind, _, number in messages[name] if depth < 3 else []:
        kind, number = kind.split(".")[-1], int(number)
        if number == 1 or values.random.random() < (0.6 if kind == "bytes" or is_list else 0.2):
            fields += values.several(lambda: one(kind, number)) if is_list else [one(kind, number)]
    return b"".join(fields)


def protobuf_as_json(messages, name, values, depth=0):
    def one(kind):
        if kind in messages:
            return protobuf_as_json(messages, kind, values, depth + 1)
        if kind in ("bytes", "string"):
            return (base64.b64encode if kind == "bytes" else bytes)(values.text()).decode()
        return True if kind == "bool" else values.integer()

    fields = {}
    for is_list, kind, field, number in messages[name] if depth < 3 else []:
        kind = kind.split(".")[-1]
        if number == "1" or values.random.random() < (0.6 if kind == "bytes" or is_list else 0.2):
            fields[field] = values.several(lambda: one(kind)) if is_list else one(kind)
    return fields


def calls():
    """Yields the fields of all messages, and the package, the service, the name, the kind of stream and the request of each RPC."""
    texts = [re.sub("//.*", "", path.read_text()) for path in sorted(PROTOS.rglob("*.proto"))]
    bodies = re.findall(r"^message (\w+) \{(\}|.*?^\})", "".join(texts), re.M | re.S)
    messages = {name: re.findall(r"(repeated )?([\w.]+) (\w+) = (\d+)", body) for name, body in bodies}
    for text in texts:
        package = re.search(r"package (.*);", text)[1]
        for service, body in re.findall(r"^service (\w+) \{(.*?)^\}", text, re.M | re.S):
            for name, is_stream, kind in re.findall(r"rpc (\w+)\((stream )?([\w.]+)\)", body):
                yield messages, package, service, name, is_stream, kind.split(".")[-1]


def grpc_methods():
    for messages, package, service, name, is_stream, kind in calls():
        def build(values, messages=messages, path=f"/{package}.{service}/{name}", kind=kind, is_stream=is_stream):
            is_packed, padding_bytes = values.maybe(), values.padding_bytes()
            # No message has a field with this number, so a decoder skips it.
            padding = varint(1999 << 3 | 2) + varint(padding_bytes) + bytes(padding_bytes) if padding_bytes else b""

            def one(padding=b""):
                message = protobuf(messages, kind, values) + padding
                if is_packed:
                    message = gzip.compress(message.replace(NOISE[:50_000], b"x" * 50_000), 1)
                return struct.pack(">?I", is_packed, len(message)) + message
            headers = {"content-type": "application/grpc", **({"grpc-encoding": "gzip"} if is_packed else {})}
            return "POST", path, headers, b"".join([one(padding), *(values.several(one) if is_stream else [])])
        yield Method("grpc", service, name, build)


def json_methods():
    requests = {name.lower(): (messages, kind) for messages, _, _, name, _, kind in calls()}
    for path, name in re.findall(r'^    \("([\w/-]+)", Method::(\w+)\),', JSON_ROUTES.read_text(), re.M):
        def build(values, path=path, request=requests[name.lower()]):
            body = json.dumps(protobuf_as_json(*request, values)).encode()
            return "POST", f"/v3/{path}", {}, b" " * values.padding_bytes() + body
        yield Method("json", path.split("/")[0], f"POST /v3/{path}", build)


def page_methods():
    templates = re.findall(r'"(/[^"]*)",\s*page\(', PAGE_ROUTES.read_text())
    files = [f"/console/{name}" for name in re.findall(r'^    "(.+)" => ', CONSOLE_FILES.read_text(), re.M)]
    for template in [*templates, *files, "/{unknown}"]:
        def build(values, template=template):
            path = re.sub(r"\{.*?\}", lambda _: values.text(4000).decode(), template)
            return "GET", path, {}, bytes(values.padding_bytes())
        yield Method("page", template.split("/")[1], f"GET {template}", build)


def document(schemas, schema, values, depth=0):
    if not isinstance(schema, dict) or depth > 6:
        return values.text().decode()
    if "$ref" in schema:
        return document(schemas, schemas[schema["$ref"].split("/")[-1]], values, depth + 1)
    if choices := schema.get("oneOf") or schema.get("anyOf"):
        return document(schemas, values.random.choice(choices), values, depth + 1)
    if "enum" in schema or "const" in schema:
        return values.random.choice(schema.get("enum") or [schema["const"]])
    kind = schema.get("type", "string")
    if "object" in kind:
        fields = [field for field in schema.get("properties", {}).items() if field[0] in schema.get("required", []) or values.maybe()]
        return {name: document(schemas, inner, values, depth + 1) for name, inner in fields}
    if "array" in kind:
        return values.several(lambda: document(schemas, schema.get("items"), values, depth + 1))
    if "string" in kind:
        return values.text().decode()
    return values.maybe() if "boolean" in kind else values.integer()


def http_methods(openapi):
    schemas = openapi["components"]["schemas"]
    for template, operations in sorted(openapi["paths"].items()):
        for verb, operation in operations.items():
            def build(values, template=template, verb=verb, operation=operation):
                def short(schema=""):
                    return str(values.integer()) if "integer" in str(schema) else values.text(4000).decode()
                path = re.sub(r"(?<=keyspaces/)\{\w+\}", values.known["keyspace"], template)
                path = re.sub(r"\{.*?\}", lambda _: short(), path)
                chosen = [one for one in operation.get("parameters", []) if one.get("in") == "query" and values.maybe()]
                query = "&".join(f"{one['name']}={short(one.get('schema'))}" for one in chosen)
                kind, content = next(iter(operation.get("requestBody", {}).get("content", {}).items()), ("text/plain", None))
                body = b"" if content is None else json.dumps(document(schemas, content.get("schema"), values)).encode()
                body = b" " * values.padding_bytes() + body
                return verb.upper(), path + "?" * bool(query) + query, {"content-type": kind}, body
            yield Method("http", template.split("/")[2], f"{verb.upper()} {template}", build)
