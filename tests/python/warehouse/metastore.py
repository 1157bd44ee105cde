"""A mock of the Hive metastore. A dictionary with numbers as its keys stands for a Thrift struct."""

import socketserver
import struct

STOP, SHORT, INTEGER, STRING, STRUCT, MAP, LIST = 0, 6, 8, 11, 12, 13, 15
REPLY = b"\x80\x01\0\x02"


def table(location, input_format="org.apache.hadoop.mapred.TextInputFormat", **parameters):
    """Returns a table that is partitioned by the date `day`."""
    return {7: {2: location, 3: input_format}, 8: [{1: "day", 2: "date"}], 9: parameters}


def handler(tables, days):
    def partition(table_name, name):
        storage = tables[table_name][7]
        return {1: [name.removeprefix("day=")], 6: storage | {2: f"{storage[2]}/{name}"}}

    methods = {
        "set_ugi": lambda user, groups: groups,
        "get_database": lambda name: {1: name},
        "get_all_tables": lambda database: list(tables),
        "get_table_req": lambda request: {1: tables[request[2]]},
        "get_partition_names": lambda *_: [f"day={day}" for day in days],
        "get_partitions_by_names": lambda _, table_name, names: [partition(table_name, name) for name in names],
    }

    class Handler(socketserver.StreamRequestHandler):
        def handle(self):
            while self.rfile.read(len(REPLY)):
                method = decode(self.rfile, STRING)
                sequence = self.rfile.read(4)
                result = methods[method](*decode(self.rfile, STRUCT).values())
                self.wfile.write(REPLY + encode(method) + sequence + encode({0: result}))

    return Handler


def decode(stream, kind):
    if kind == STRING:
        return stream.read(decode(stream, INTEGER)).decode()
    if kind == LIST:
        item_kind = stream.read(1)[0]
        return [decode(stream, item_kind) for _ in range(decode(stream, INTEGER))]
    if kind == STRUCT:
        return {decode(stream, SHORT): decode(stream, field) for field in iter(lambda: stream.read(1)[0], STOP)}
    return int.from_bytes(stream.read({SHORT: 2, INTEGER: 4}[kind]), "big")


def kind_of(value):
    if isinstance(value, dict):
        return MAP if all(isinstance(key, str) for key in value) else STRUCT
    return STRING if isinstance(value, str) else LIST


def encode(value):
    kind = kind_of(value)
    if kind == STRING:
        return struct.pack(">i", len(value.encode())) + value.encode()
    if kind == LIST:
        return struct.pack(">bi", kind_of(value[0]) if value else STRING, len(value)) + b"".join(map(encode, value))
    if kind == MAP:
        pairs = b"".join(encode(key) + encode(item) for key, item in value.items())
        return struct.pack(">bbi", STRING, STRING, len(value)) + pairs
    fields = b"".join(struct.pack(">bh", kind_of(item), number) + encode(item) for number, item in value.items())
    return fields + bytes([STOP])
