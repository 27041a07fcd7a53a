"""Reads the files of an archive in a folder, by src/archive/FORMAT.md and without any code of jangada."""

import hmac
import io
import struct
from collections import defaultdict
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

T = TypeVar("T")
FILE, PIECES, ATTRIBUTES, AUTHOR, LOST_TAIL, SEAL = 1, 8, 12, 20, 22, 25
TAG, RUN = 16, 1024


class Postcard(io.BytesIO):
    def number(self) -> int:
        (byte,) = self.read(1)
        return byte if byte < 128 else byte - 128 + 128 * self.number()

    def numbers(self, count: int) -> list[int]:
        return [self.number() for _ in range(count)]

    def sized(self) -> bytes:
        return self.read(self.number())

    def optional(self, value: Callable[[], T]) -> T | None:
        return value() if self.number() else None


class Chunks:
    """The contents of some packs."""

    def __init__(self) -> None:
        self.stored: dict[bytes, bytes] = {}
        self.spliced: defaultdict[bytes, list[list[tuple[bytes, slice]]]] = defaultdict(list)

    def __getitem__(self, chunk: bytes) -> bytes:
        if chunk in self.stored:
            return self.stored[chunk]
        slices = next(way for way in self.spliced[chunk] if all(blob in self.stored for blob, _ in way))
        return b"".join(self.stored[blob][part] for blob, part in slices)


@dataclass
class File:
    name: str
    pieces: int
    content: bytes
    modified: int | None = None
    mode: int | None = None


class Archive:
    def __init__(self, folder: Path, key: Path) -> None:
        self.folder, self.secret = folder, "".join(key.read_text().split()).encode()
        assert (folder / "format").read_text() in ("jangada-archive-1\n", "jangada-archive-2\n")

    def key(self, info: bytes) -> bytes:
        return HKDF(SHA256(), 32, b"jangada-archive-1", info).derive(self.secret)

    def open(self, name: str) -> tuple[io.BytesIO, Callable[[int, bytes], bytes]]:
        """Returns an object after its random bytes, and the function that unseals its parts."""
        stored = io.BytesIO((self.folder / name).read_bytes())
        cipher = AESGCM(self.key(stored.read(16) + name.encode()))
        return stored, lambda part, sealed: cipher.decrypt(part.to_bytes(12, "little"), sealed, None)

    def add_pack(self, name: str, chunks: Chunks) -> None:
        stored, unseal = self.open(name)
        (count,) = struct.unpack("<I", stored.read(4))
        index, part = Postcard(unseal(0, stored.read(36 * count + TAG))), 1
        while any(entry := index.read(36)):
            chunk, length = struct.unpack("<32sI", entry)
            chunks.stored[chunk], part = unseal(part, stored.read(length + TAG)), part + 1
        for _ in range(index.number() if entry else 0):
            ways = chunks.spliced[index.read(32)]
            ways.append([(index.read(32), slice(*index.numbers(2))) for _ in range(index.number())])

    def front_in_copy(self, pack: str) -> bytes:
        """Returns the beginning of a pack, as its metadata copy has it."""
        stored, unseal = self.open(pack.replace("packs/", "metadata/"))
        copy = Postcard(unseal(0, stored.read()))
        assert copy.number() == 1
        return copy.sized()

    def chunks(self, point: str) -> Iterator[bytes]:
        """Returns the plain chunks of the point with this name."""
        short, wanted = point[:8], int(point[9:])
        (series,) = self.folder.glob(f"catalogues/{short}*")
        assert hmac.digest(self.key(b"marks"), series.name[:16].encode(), "sha256").hex()[:16] == series.name[17:]
        latest = max(series.glob("*-[1-9]*"), key=lambda it: [int(part) for part in it.name.split("-")])
        stored, unseal = self.open(str(latest.relative_to(self.folder)))
        read = Postcard(unseal(0, stored.read()))
        _machine, _elapsed, _checksum = read.optional(read.sized), read.number(), read.optional(read.number)
        roots = {read.numbers(6)[0]: read.read(32) for _ in range(read.number())}
        chunks = Chunks()
        for _ in range(read.number()):
            term, writer, number, count, first = read.numbers(5)
            end, _unneeded_since = read.optional(read.number), read.optional(read.number)
            if first <= wanted and (end is None or wanted < end):
                for each in range(number, number + count):
                    self.add_pack(f"packs/{series.name}/{term}-{writer}-{each}", chunks)
        return leaves(roots[wanted], chunks)

    def files(self, point: str) -> Iterator[File]:
        chunks = self.chunks(point)
        header = Postcard(next(chunks))
        assert (header.number(), header.sized()) == (0, b"jangada files") and 3 <= header.number() <= 8
        while (block := next(chunks))[0] == FILE:
            for file in files_in(Postcard(block)):
                pieces = []
                for place in range(file.pieces):
                    if place % RUN == 0 and place + RUN <= file.pieces:
                        next(chunks)
                    pieces.append(next(chunks))
                file.content = b"".join(pieces) + file.content
                yield file


def leaves(chunk: bytes, chunks: Chunks) -> Iterator[bytes]:
    if chunk.endswith(b"jangada list"):
        for (listed,) in struct.iter_unpack("32s", chunks[chunk]):
            yield from leaves(listed, chunks)
    else:
        yield chunks[chunk]


def files_in(block: Postcard) -> list[File]:
    """The content of each is only its tail."""
    files = []
    while kind := block.read(1):
        if kind[0] == FILE:
            _uuid, name = block.sized(), block.sized().decode()
            _revision, _index, pieces, _size, _checksum = block.numbers(5)
            files.append(File(name, pieces, block.sized()))
        elif kind[0] == ATTRIBUTES:
            time, others, _parts = block.optional(block.number), Postcard(block.sized()), block.sized()
            files[-1].modified = time and (time >> 1) ^ -(time & 1)
            files[-1].mode = others.optional(others.number) if others.read(1) else None
        elif kind[0] == LOST_TAIL:
            raise ValueError(f"{files[-1].name} was corrupted on the server: read an earlier point")
        elif kind[0] == SEAL:
            _digests, _checksum = block.sized(), block.number()
        elif kind[0] == PIECES:
            _lengths, _hash = block.sized(), block.sized()
        else:
            assert kind[0] == AUTHOR, kind
            _time, _author = block.number(), block.sized()
    return files
