"""Recomputes the ad-hoc signature of macOS programs that were stamped after linking.

macOS on Apple silicon kills a program whose pages do not match its signature. The linker's signature involves no key.
It only lists the hash of each page, so the hashes can be replaced in place.

    python3 refresh_signature.py PROGRAM...
"""

import hashlib
import struct
import sys
from pathlib import Path

# The names are those of Apple's mach-o/loader.h and kern/cs_blobs.h.
MH_MAGIC_64 = 0xFEEDFACF
CPU_TYPE_X86_64 = 0x01000007
LC_CODE_SIGNATURE = 0x1D
CSMAGIC_CODEDIRECTORY = 0xFADE0C02
CS_ADHOC = 0x2
CS_HASHTYPE_SHA256 = 2

MACH_HEADER = struct.Struct("<II8xI12x")
SUPER_BLOB = struct.Struct(">8xI4xI")
CODE_DIRECTORY = struct.Struct(">I8xII8xIIBBxB")


def find_signature(program):
    """Returns the offset of the signature, or None for an Intel program without one, which macOS accepts."""
    magic, cpu_type, command_count = MACH_HEADER.unpack_from(program)
    if magic != MH_MAGIC_64:
        raise ValueError("it is not a 64-bit Mach-O file")

    offset = MACH_HEADER.size
    for _ in range(command_count):
        command, size, data_offset = struct.unpack_from("<III", program, offset)
        if command == LC_CODE_SIGNATURE:
            return data_offset
        offset += size

    if cpu_type != CPU_TYPE_X86_64:
        raise ValueError("the linker did not sign it")
    return None


def refresh_signature(program):
    signature = find_signature(program)
    if signature is None:
        return

    blob_count, first_blob = SUPER_BLOB.unpack_from(program, signature)
    directory = signature + first_blob
    fields = CODE_DIRECTORY.unpack_from(program, directory)
    magic, flags, hash_offset, page_count, code_limit, hash_size, hash_type, page_shift = fields
    if blob_count != 1 or magic != CSMAGIC_CODEDIRECTORY or not flags & CS_ADHOC or hash_type != CS_HASHTYPE_SHA256:
        raise ValueError("its signature is not a linker's ad-hoc signature with SHA-256")

    code = program[:code_limit]
    for index in range(page_count):
        page = code[index << page_shift : (index + 1) << page_shift]
        slot = directory + hash_offset + index * hash_size
        program[slot : slot + hash_size] = hashlib.sha256(page).digest()


for path in map(Path, sys.argv[1:]):
    try:
        content = bytearray(path.read_bytes())
        refresh_signature(content)
        path.write_bytes(content)
    except (OSError, ValueError, struct.error) as error:
        sys.exit(f"cannot sign {path}: {error}")
