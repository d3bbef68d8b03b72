"""Sends single Kafka requests, for programs that act as thousands of clients. Messages are dicts with the names of `broker/wire/schema`.

A request leaves out the fields that keep their defaults. Tagged fields are neither sent nor read.
"""
import functools
import io
import pathlib
import re
import socket
import struct
from dataclasses import dataclass, field

SCHEMAS = pathlib.Path(__file__).resolve().parents[2] / "broker/wire/schema/api"
FIXED = {name: struct.Struct(">" + code) for name, code in {
    "boolean": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d", "uuid": "16s"}.items()}
EMPTY = {"uuid": bytes(16), "string": "", "bytes": b"", "records": b"", "struct": {}}
DEFAULTS = {"null": None, "true": True, "false": False}


@dataclass
class Field:
    name: str
    type: str = "struct"
    is_array: bool = False
    is_nullable: bool = False
    default: object = None
    fields: list = field(default_factory=list)


@dataclass
class Api:
    key: int
    is_flexible: bool
    request: Field
    response: Field


def _is_in(version, notes):
    for note in notes:
        if found := re.fullmatch(r"v(\d+)(\+|-(\d+))?", note):
            return int(found[1]) <= version and (found[2] == "+" or version <= int(found[3] or found[1]))
    return True


def _field(name, declared, notes):
    kind, is_array = re.search(r"\w+", declared)[0], declared.startswith("[]")
    default = [] if is_array else EMPTY.get(kind, 0)
    for text in (note.removeprefix("default=") for note in notes if note.startswith("default=")):
        default = DEFAULTS[text] if text in DEFAULTS else int(text)
    return Field(name.rstrip(":"), kind, is_array, "?" in declared, default)


@functools.cache
def _api(name, version):
    """`name` is that of the schema's file, such as `join-group`."""
    (path,) = SCHEMAS.glob(f"[0-9][0-9]-{name}.schema")
    head, _, *lines = path.read_text().splitlines()
    messages, parents = [], []
    for line in filter(str.strip, lines):
        depth, words = (len(line) - len(line.lstrip())) // 2, line.split()
        if depth == 0:
            is_flexible = "flexible" in words and version >= int(words[-1].rstrip("+"))
            parents = [Field(words[0])]
            messages += parents
            continue
        parents[depth:] = [_field(words[0], words[1], words[2:])]
        if _is_in(version, words[2:]) and not any(word.startswith("tag=") for word in words):
            parents[depth - 1].fields.append(parents[depth])
    return Api(int(head.split()[1]), is_flexible, *messages)


def _write_length(out, length, is_flexible, fixed):
    if not is_flexible:
        return out.extend(FIXED[fixed].pack(length))
    length += 1
    while length > 127:
        out.append(length & 127 | 128)
        length >>= 7
    out.append(length)


def _write(out, of, value, is_flexible, is_item=False):
    if of.is_array and not is_item:
        _write_length(out, -1 if value is None else len(value), is_flexible, "int32")
        for item in value or ():
            _write(out, of, item, is_flexible, True)
    elif of.type in FIXED:
        out.extend(FIXED[of.type].pack(value))
    elif of.type == "struct":
        if of.is_nullable and not is_item:
            out.append(255 if value is None else 1)
        if value is not None:
            for part in of.fields:
                _write(out, part, value.get(part.name, part.default), is_flexible)
            out.extend(b"\0" * is_flexible)
    else:
        data = value.encode() if isinstance(value, str) else value
        _write_length(out, -1 if data is None else len(data), is_flexible, "int16" if of.type == "string" else "int32")
        out.extend(data or b"")


def _read_fixed(data, kind):
    return FIXED[kind].unpack(data.read(FIXED[kind].size))[0]


def _read_varint(data):
    byte = data.read(1)[0]
    return byte if byte < 128 else byte & 127 | _read_varint(data) << 7


def _skip_tags(data):
    for _ in range(_read_varint(data)):
        _read_varint(data)
        data.read(_read_varint(data))


def _read(data, of, is_flexible, is_item=False):
    def length(fixed):
        return _read_varint(data) - 1 if is_flexible else _read_fixed(data, fixed)

    if of.is_array and not is_item:
        return [_read(data, of, is_flexible, True) for _ in range(length("int32"))]
    if of.type in FIXED:
        return _read_fixed(data, of.type)
    if of.type == "string":
        return data.read(max(length("int16"), 0)).decode()
    if of.type != "struct":
        return data.read(max(length("int32"), 0))
    if of.is_nullable and not is_item and _read_fixed(data, "int8") < 0:
        return None
    value = {part.name: _read(data, part, is_flexible) for part in of.fields}
    if is_flexible:
        _skip_tags(data)
    return value


def error_codes(value):
    """All errors in a response, at any depth."""
    if isinstance(value, list):
        return [code for item in value for code in error_codes(item)]
    if not isinstance(value, dict):
        return []
    own = [code for name, code in value.items() if name.endswith("error_code") and code]
    return own + error_codes([part for part in value.values() if isinstance(part, (list, dict))])


class Connection:
    """To a port of this machine, from any address in 127.0.0.0/8."""

    def __init__(self, port, source="127.0.0.1"):
        self.socket = socket.create_connection(("127.0.0.1", port), 60, (source, 0))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.reader = self.socket.makefile("rb")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    def close(self):
        self.reader.close()
        self.socket.close()

    def send(self, api, version, client_id="bench", **request):
        api, name = _api(api, version), client_id.encode()
        out = bytearray(struct.pack(">hhih", api.key, version, 0, len(name)) + name + b"\0" * api.is_flexible)
        _write(out, api.request, request, api.is_flexible)
        self.socket.sendall(struct.pack(">i", len(out)) + out)

    def call(self, api, version, **request):
        self.send(api, version, **request)
        data = io.BytesIO(self._take(int.from_bytes(self._take(4), "big"))[4:])
        # A client must be able to read the header of ApiVersions before it knows which versions the broker has.
        if _api(api, version).is_flexible and api != "api-versions":
            _skip_tags(data)
        return _read(data, _api(api, version).response, _api(api, version).is_flexible)

    def _take(self, count):
        data = self.reader.read(count)
        if len(data) < count:
            raise ConnectionError("the node closed the connection")
        return data
