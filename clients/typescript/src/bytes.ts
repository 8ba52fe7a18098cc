// Keys and values, in the forms that the APIs take.

/** A key or a value. Text stands for its UTF-8. */
export type Bytes = string | Uint8Array;

const UNRESERVED = /^[\w.~/-]*$/;

/** Anything but text and bytes is a mistake, such as a number that the caller meant to format. */
export function asBuffer(bytes: Bytes): Buffer {
  if (typeof bytes === "string") return Buffer.from(bytes);
  if (bytes instanceof Uint8Array) return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.byteLength);
  throw new TypeError(`keys and values are strings or Uint8Arrays, not ${typeof bytes}`);
}

/** Bytes as etcd's JSON API takes them. */
export function asBase64(bytes: Bytes): string {
  return asBuffer(bytes).toString("base64");
}

/** Bytes for a path, a query or a header. Slashes stay. */
export function percentEncoded(bytes: Bytes): string {
  if (typeof bytes === "string" && UNRESERVED.test(bytes)) return bytes;
  const escaped = (byte: string) => `%${byte.charCodeAt(0).toString(16).toUpperCase().padStart(2, "0")}`;
  return asBuffer(bytes)
    .toString("latin1")
    .replace(/[^\w.~/-]/g, escaped);
}
