"""Sends raw Produce v0 to v2 and Fetch v0 to v3 requests, and prints each outcome on a line.

Arguments: an address, and the comma-separated topics to read. It writes to the topics in TARGETS.
"""
import hashlib
import socket
import struct
import sys
import zlib

import xxhash
from kafka import codec
from kafka.protocol.fetch import FetchRequest
from kafka.protocol.parser import KafkaProtocol
from kafka.protocol.produce import ProduceRequest
from kafka.record.default_records import DefaultRecordBatchBuilder
from kafka.record.memory_records import MemoryRecords

TARGETS = ["to-plain", "to-gzip", "to-uncompressed", "to-compacted", "to-append-time", "to-small"]
NONE, GZIP, SNAPPY, LZ4, ZSTD = range(5)
CODEC_BITS = 7
APPEND_TIME = 8
TIME = 1_600_000_000_000

connection = socket.create_connection(tuple(sys.argv[1].split(":")), timeout=60)
protocol = KafkaProtocol(client_id="message-sets")


def call(request):
    """Returns the response for the only partition."""
    protocol.send_request(request)
    connection.sendall(protocol.send_bytes())
    while received := connection.recv(1 << 20):
        for _, response in protocol.receive_bytes(received):
            return response.topics[0][1][0]
    raise ConnectionError("closed")


def fetch(version, topic, offset):
    """Returns the error code, the high watermark and the records."""
    newer_fields = {3: [1 << 24], 4: [1 << 24, 0]}.get(version, [])
    partition = call(FetchRequest[version](-1, 0, 1, *newer_fields, [(topic, [(0, offset, 1 << 21)])]))
    return partition[1], partition[2], partition[-1]


def nullable(data):
    return struct.pack(">i", -1) if data is None else struct.pack(">i", len(data)) + data


def message(magic, key=b"k", value=b"v", attributes=0, offset=0, time=TIME):
    body = bytes([magic, attributes]) + (struct.pack(">q", time) if magic else b"")
    body += nullable(key) + nullable(value)
    return struct.pack(">qiI", offset, len(body) + 4, zlib.crc32(body)) + body


def message_sets(magic):
    """Valid and invalid input, by name."""
    def wrapper(inner, attributes=GZIP, compress=codec.gzip_encode, time=TIME):
        return message(magic, None, compress(inner), attributes, time=time)

    one = message(magic)
    three = (message(magic, b"a", b"x" * 300, time=TIME + 5)
             + message(magic, b"", None, offset=1, time=TIME - 5)
             + message(magic, b"c", b"", offset=2, time=-1))
    corrupt = one[:-1] + b"?"
    sets = {
        "uncompressed": three,
        "gzip": wrapper(three),
        "xerial snappy": wrapper(three, SNAPPY, codec.snappy_encode),
        "raw snappy": wrapper(three, SNAPPY, lambda data: codec.snappy_encode(data, False)),
        "lz4": wrapper(three, LZ4, codec.lz4_encode),
        "zstd": wrapper(three, ZSTD, codec.zstd_encode),
        "no key": message(magic, None),
        "arbitrary offsets": message(magic, offset=7) + message(magic, offset=3),
        "equal inner offsets": wrapper(one + one),
        "a partial last message": one + one[:-1],
        "a partial inner message": wrapper(one + one[:14]),
        "a wrong CRC": one + corrupt,
        "a wrong inner CRC": wrapper(one + corrupt),
        "a length that is too small": one + struct.pack(">qi", 0, 5) + bytes(20),
        "mixed formats": one + message(1 - magic),
        "another inner format": wrapper(message(1 - magic)),
        "two wrappers": wrapper(one) * 2,
        "a wrapper after a message": one + wrapper(one),
        "nested wrappers": wrapper(wrapper(one)),
        "an empty wrapper": wrapper(b""),
        "a null wrapper": message(magic, None, None, GZIP),
        "a large message": message(magic, value=bytes(3000)),
        "many small messages": one * 300,
        "two megabytes in a wrapper": wrapper(message(magic, value=bytes(1 << 21))),
        "the append time flag": message(magic, attributes=APPEND_TIME),
        "a wrapper with the append time flag": wrapper(three, GZIP | APPEND_TIME, time=TIME + 9),
    }
    if magic == 0:
        sets["lz4 before KIP-57"] = wrapper(three, LZ4, codec.lz4_encode_old_kafka)
    return sets


def produce(version, topic, records):
    """Describes the response, and the batch that was stored."""
    _, error, offset, *append_time = call(ProduceRequest[version](-1, 30_000, [(topic, [(0, records)])]))
    if error:
        return f"error {error}"
    batch = MemoryRecords(fetch(4, topic, offset)[2]).next_batch()
    assert batch.magic == 2 and batch.validate_crc()
    is_append_time = batch.timestamp_type == 1
    assert append_time in ([], [batch.max_timestamp if is_append_time else -1])
    stored = [(record.offset - offset, is_append_time or record.timestamp, record.key, record.value)
              for record in batch]
    return f"attributes {batch.attributes}, {digest(stored)}"


def digest(items):
    return f"{len(items)} with digest {hashlib.sha256(repr(items).encode()).hexdigest()[:12]}"


def decompress(magic, attributes, value):
    if attributes & CODEC_BITS == LZ4 and magic == 0:
        assert value[6] == xxhash.xxh32(value[:6]).digest()[-2], "not the checksum of format v0"
        return codec.lz4_decode_old_kafka(value)
    decoders = {GZIP: codec.gzip_decode, SNAPPY: codec.snappy_decode, LZ4: codec.lz4_decode}
    return decoders[attributes & CODEC_BITS](value)


def split(data):
    """Yields the offset and the bytes of each whole message, with its value decompressed."""
    position = 0
    while position + 16 <= len(data):
        offset, length, crc = struct.unpack_from(">qiI", data, position)
        body = data[position + 16:position + 12 + length]
        position += 12 + length
        if position > len(data):
            return
        assert crc == zlib.crc32(body)
        magic, attributes = body[:2]
        if attributes & CODEC_BITS:
            key_end = 14 if magic else 6
            body = body[:key_end] + decompress(magic, attributes, body[key_end + 4:])
        yield offset, body


def consume(version, topic, offset):
    messages = []
    while True:
        error, high_watermark, data = fetch(version, topic, offset)
        fetched = list(split(data or b""))
        if not fetched:
            return f"{digest(messages)}, then error {error} and high watermark {high_watermark}"
        messages += fetched
        assert fetched[-1][0] >= offset, "no progress"
        offset = fetched[-1][0] + 1


def main():
    for topic in sys.argv[2].split(","):
        for version in range(4):
            for offset in [0, 2, 25, 1_000_000]:
                print(f"Fetch v{version} of {topic} at {offset}\t{consume(version, topic, offset)}")
    for version, magic, topics in [(0, 0, TARGETS), (1, 1, TARGETS[:1]), (2, 1, TARGETS)]:
        for name, records in message_sets(magic).items():
            for topic in topics:
                print(f"Produce v{version} {topic}: {name}\t{produce(version, topic, records)}")
    batch = DefaultRecordBatchBuilder(2, NONE, False, -1, -1, -1, 1000)
    batch.append(0, TIME, b"k", b"v", [])
    print(f"Produce v2 with a record batch\t{produce(2, TARGETS[0], bytes(batch.build()))}")


main()
