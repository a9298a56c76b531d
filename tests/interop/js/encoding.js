// Canonical MessagePack encoding (SPEC 2). Every structure is a map with exactly one valid encoding.
//
// Decoding is schema-driven, so the schema rather than the input bounds nesting and memory use (2.4). A general-purpose decoder would
// allocate before validating. Fields that newer versions add to cards (2.5) have no schema here and are skipped.

/** An invalid or non-canonical encoding. `name` is one of the error names in SPEC 2.3. */
export class EncodingError extends Error {
  constructor(name, detail = "") {
    super(detail ? `${name}: ${detail}` : name);
    this.name = name;
  }
}

/** MessagePack type families. The `fixCount` tags from `first` embed a number; `wide` maps the other tags to their width in bytes. */
const UINT = { first: 0x00, fixCount: 0x80, wide: { 0xcc: 1, 0xcd: 2, 0xce: 4, 0xcf: 8 } };
const STRING = { first: 0xa0, fixCount: 0x20, wide: { 0xd9: 1, 0xda: 2, 0xdb: 4 } };
const BINARY = { first: 0x00, fixCount: 0x00, wide: { 0xc4: 1, 0xc5: 2, 0xc6: 4 } };
const ARRAY = { first: 0x90, fixCount: 0x10, wide: { 0xdc: 2, 0xdd: 4 } };
const MAP = { first: 0x80, fixCount: 0x10, wide: { 0xde: 2, 0xdf: 4 } };

/** Encode the shortest header of a type family for n, which is a number or, above 2^53, a BigInt. */
function encodeHeader(family, n) {
  if (n < family.fixCount) return Buffer.of(family.first + Number(n));
  for (const [tag, width] of Object.entries(family.wide)) {
    if (BigInt(n) >> BigInt(8 * width)) continue;
    const bytes = Buffer.alloc(1 + width);
    bytes[0] = Number(tag);
    if (width === 8) bytes.writeBigUInt64BE(BigInt(n), 1);
    else bytes.writeUIntBE(Number(n), 1, width);
    return bytes;
  }
  throw new EncodingError("OutOfBounds", `${n} is too large to encode`);
}

class Reader {
  offset = 0;
  values = 0;
  /** The unknown enum values in an extensible structure. */
  unknownValues = [];

  constructor(bytes, isExtensible = false) {
    this.bytes = bytes;
    this.isExtensible = isExtensible;
  }

  take(count) {
    if (this.bytes.length - this.offset < count) throw new EncodingError("Truncated");
    this.offset += count;
    return this.bytes.subarray(this.offset - count, this.offset);
  }

  readHeader(family) {
    const tag = this.take(1)[0];
    if (tag >= family.first && tag < family.first + family.fixCount) return tag - family.first;
    const width = family.wide[tag];
    if (family === UINT && (tag >= 0xe0 || (tag >= 0xd0 && tag <= 0xd3))) throw new EncodingError("OutOfBounds", "a negative integer");
    if (width === undefined) throw new EncodingError("WrongType", `0x${tag.toString(16)} at ${this.offset - 1}`);
    const bytes = this.take(width);
    let n = width === 8 ? bytes.readBigUInt64BE() : bytes.readUIntBE(0, width);
    if (n <= Number.MAX_SAFE_INTEGER) n = Number(n);
    if (encodeHeader(family, n).length !== 1 + width) throw new EncodingError("NotCanonical", `${n} in ${width} bytes`);
    return n;
  }
}

function checkRange(n, low, high, label) {
  if (n < low || n > high) throw new EncodingError("OutOfBounds", `${label} ${n} is not between ${low} and ${high}`);
}

// Codecs for the field types of SPEC 2.2. Each provides read(reader) and write(value).

export const uint = (low, high) => ({
  read(reader) {
    const n = reader.readHeader(UINT);
    checkRange(n, low, high, "number");
    return n;
  },
  write: (n) => (checkRange(n, low, high, "number"), encodeHeader(UINT, n)),
});

export const bool = {
  read(reader) {
    const tag = reader.take(1)[0];
    if (tag !== 0xc2 && tag !== 0xc3) throw new EncodingError("WrongType");
    return tag === 0xc3;
  },
  write: (value) => Buffer.of(value ? 0xc3 : 0xc2),
};

export const float = (low = -Infinity) => {
  const check = (value) => {
    if (!Number.isFinite(value)) throw new EncodingError("NotFinite");
    checkRange(value, low, Infinity, "number");
    return value;
  };
  return {
    read(reader) {
      if (reader.take(1)[0] !== 0xcb) throw new EncodingError("WrongType");
      return check(reader.take(8).readDoubleBE());
    },
    write(value) {
      const bytes = Buffer.alloc(9, 0xcb);
      bytes.writeDoubleBE(check(value), 1);
      return bytes;
    },
  };
};

export const bytes = (low, high = low) => ({
  read(reader) {
    const size = reader.readHeader(BINARY);
    checkRange(size, low, high, "bytes");
    return Buffer.from(reader.take(size));
  },
  write: (value) => (checkRange(value.length, low, high, "bytes"), Buffer.concat([encodeHeader(BINARY, value.length), value])),
});

/** Bytes that the program handles as a hexadecimal string, which can be compared and used as a key. */
export const hexBytes = (size) => ({
  read: (reader) => bytes(size).read(reader).toString("hex"),
  write: (value) => bytes(size).write(Buffer.from(value, "hex")),
});

/** Bytes that the program handles as a list of small numbers. */
export const byteList = (low, high) => ({
  read: (reader) => [...bytes(low, high).read(reader)],
  write: (value) => bytes(low, high).write(Buffer.from(value)),
});

/** Return a number as 8 bytes, big-endian, as it enters digests. */
export function encodeUint64(number) {
  const encoded = Buffer.alloc(8);
  encoded.writeBigUInt64BE(BigInt(number));
  return encoded;
}

const utf8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const FORBIDDEN = /[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]/u;

function readString(reader, low, high) {
  const size = reader.readHeader(STRING);
  checkRange(size, low, high, "text bytes");
  try {
    return utf8.decode(reader.take(size));
  } catch (error) {
    throw error instanceof EncodingError ? error : new EncodingError("OutOfBounds", "not UTF-8");
  }
}

export const text = (low, high) => ({
  read(reader) {
    const value = readString(reader, low, high);
    if (FORBIDDEN.test(value)) throw new EncodingError("OutOfBounds", "a forbidden character");
    if (value.normalize("NFC") !== value) throw new EncodingError("NotCanonical", "not in form NFC");
    return value;
  },
  write(value) {
    const encoded = Buffer.from(value);
    checkRange(encoded.length, low, high, "text bytes");
    return Buffer.concat([encodeHeader(STRING, encoded.length), encoded]);
  },
});

export const oneOf = (...choices) => ({
  read(reader) {
    const value = readString(reader, 0, 64);
    if (choices.includes(value)) return value;
    if (!reader.isExtensible) throw new EncodingError("OutOfBounds", value);
    checkRange(Buffer.byteLength(value), 1, MAX_NAME_BYTES, "text bytes");
    reader.unknownValues.push(value);
    return value;
  },
  write: (value) => text(0, 64).write(value),
});

export const list = (low, high, codec) => ({
  read(reader) {
    const size = reader.readHeader(ARRAY);
    checkRange(size, low, high, "items");
    const items = [];
    while (items.length < size) items.push(codec.read(reader));
    return items;
  },
  write: (items) => (
    checkRange(items.length, low, high, "items"),
    Buffer.concat([encodeHeader(ARRAY, items.length), ...items.map(codec.write)])
  ),
});

export const optional = (codec) => ({ ...codec, isOptional: true });

/** Create a map codec from ordered `fields`. `pairs` lists optional fields that must be both present or both absent. */
export function structure(fields, pairs = []) {
  const names = Object.keys(fields);
  const checkPairs = (value) => {
    for (const [a, b] of pairs)
      if (a in value !== b in value) throw new EncodingError("MissingKey", `${a} and ${b} must both be present or both be absent`);
    return value;
  };
  return {
    read(reader) {
      const value = {};
      let last = -1;
      let isInOrder = true;
      for (let left = reader.readHeader(MAP); left > 0; left--) {
        const name = readString(reader, 0, 128);
        const index = names.indexOf(name);
        if (index < 0 && reader.isExtensible) {
          skipValue(reader);
          last = names.length;
          continue;
        }
        if (index < 0) throw new EncodingError("UnknownKey", name);
        if (Object.hasOwn(value, name)) throw new EncodingError("DuplicateKey", name);
        isInOrder &&= index > last;
        last = index;
        value[name] = fields[name].read(reader);
      }
      const missing = names.find((name) => !fields[name].isOptional && !Object.hasOwn(value, name));
      if (missing) throw new EncodingError("MissingKey", missing);
      if (!isInOrder) throw new EncodingError("NotCanonical", "keys are out of order");
      return checkPairs(value);
    },
    write(value) {
      checkPairs(value);
      const present = names.filter((name) => value[name] !== undefined);
      const parts = present.flatMap((name) => [text(1, 128).write(name), fields[name].write(value[name])]);
      return Buffer.concat([encodeHeader(MAP, present.length), ...parts]);
    },
  };
}

const MAX_DEPTH = 8;
const MAX_VALUES = 16_384;
/** The maximum length of an enum value or field name added by a newer version. */
const MAX_NAME_BYTES = 32;

const isInFamily = ({ first, fixCount, wide }, tag) => (tag >= first && tag < first + fixCount) || tag in wide;
const SCALARS = [
  [STRING, text(0, Infinity)],
  [BINARY, bytes(0, Infinity)],
  [{ first: 0xc2, fixCount: 2, wide: {} }, bool],
  [{ first: 0xcb, fixCount: 1, wide: {} }, float()],
];
const INTEGER = uint(0, 2n ** 64n - 1n);

/** Skip the next value of any type while enforcing the limits of 2.4. `depth` is its nesting level. */
function skipValue(reader, depth = 1) {
  reader.values += 1;
  if (reader.values > MAX_VALUES) throw new EncodingError("TooDeep");
  const tag = reader.bytes[reader.offset];
  const isMap = isInFamily(MAP, tag);
  if (!isMap && !isInFamily(ARRAY, tag)) {
    const [, codec] = SCALARS.find(([family]) => isInFamily(family, tag)) ?? [null, INTEGER];
    return codec.read(reader);
  }
  if (depth > MAX_DEPTH) throw new EncodingError("TooDeep");
  const names = new Set();
  for (let left = reader.readHeader(isMap ? MAP : ARRAY); left > 0; left--) {
    const name = isMap && text(1, MAX_NAME_BYTES).read(reader);
    if (isMap && names.has(name)) throw new EncodingError("DuplicateKey", name);
    names.add(name);
    skipValue(reader, depth + 1);
  }
}

/**
 * Decode a structure that a newer version may have extended (2.5). Return the known fields as `value`, together with
 * the list of unknown enum values.
 */
export function decodeExtensible(codec, data) {
  skipValue(new Reader(data));
  const reader = new Reader(data, true);
  const value = codec.read(reader);
  if (reader.offset !== data.length) throw new EncodingError("TrailingBytes");
  return { value, unknownValues: reader.unknownValues };
}

/** Return the canonical encoding of a value. The inverse, decode(), throws only EncodingError. */
export const encode = (codec, value) => codec.write(value);

export function decode(codec, data) {
  const reader = new Reader(data);
  const value = codec.read(reader);
  if (reader.offset !== data.length) throw new EncodingError("TrailingBytes");
  return value;
}
