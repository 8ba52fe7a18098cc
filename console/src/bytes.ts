// Keys and values are bytes. People see and type them as text in which `\xNN` stands for any byte and `\\` for a backslash, so that no
// two keys look the same, and nothing is lost in a field of a form.

/** A string with one character for each byte. Such strings compare as the store's keys do. */
export type Bytes = string & { readonly isBytes: true };

const DECODER = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });
const ENCODER = new TextEncoder();
/** One character if the bytes are UTF-8, or else one byte. Printable ASCII, except the backslash, needs no look. */
const UNUSUAL = /[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3}|[^ -[\]-~]/g;
/** Characters that cannot be seen, or that reorder their neighbours. */
const INVISIBLE = /[\p{C}\p{Z}]/u;
/** A text area keeps tabs and line feeds, but changes carriage returns, and hides or obeys format characters. */
const NOT_FOR_TEXT_AREAS = /[^\P{Cc}\t\n]|\p{Cf}/u;
const BACKSLASHES = /(\\+)(?:x([0-9a-fA-F]{2}))?/g;

export function fromText(text: string): Bytes {
  return fromBuffer(ENCODER.encode(text));
}

export function fromBuffer(bytes: Uint8Array): Bytes {
  return Array.from(bytes, (byte) => String.fromCharCode(byte)).join("") as Bytes;
}

export function fromBase64(base64 = ""): Bytes {
  return atob(base64) as Bytes;
}

/** The bytes that `/v1` gives either in the field `name` or in `name_base64`. */
export function fromField(row: object, name: string): Bytes {
  const fields = row as Record<string, string | undefined>;
  const text = fields[name];
  return text === undefined ? fromBase64(fields[`${name}_base64`]) : fromText(text);
}

/** The other way round. */
export function asField(name: string, bytes: Bytes): Record<string, string> {
  const text = decoded(bytes);
  return text === undefined ? { [`${name}_base64`]: btoa(bytes) } : { [name]: text };
}

export function escaped(bytes: string): string {
  return bytes.replace(UNUSUAL, (part) => {
    const character = decoded(part);
    if (character === "\\") return "\\\\";
    return character === undefined || INVISIBLE.test(character) ? hex(part, "\\x") : character;
  });
}

export function unescaped(text: string): Bytes {
  const byte = (_: string, digits?: string) => (digits ? String.fromCharCode(Number.parseInt(digits, 16)) : "\\");
  return fromText(text).replace(/\\(?:x([0-9a-fA-F]{2})|\\)/g, byte) as Bytes;
}

/** A value as it is shown and edited, and how an edited text becomes a value again. */
export function shown(value: Bytes): { text: string; isEscaped: boolean; read: (text: string) => Bytes } {
  const hasCrLf = value.includes("\r\n") && !/(?<!\r)\n/.test(value);
  const lines = hasCrLf ? value.replaceAll("\r\n", "\n") : value;
  const withEnds = (text: string) => (hasCrLf ? text.replaceAll("\n", "\r\n") : text);
  const plain = plainText(lines);
  if (plain !== undefined) return { text: plain, isEscaped: false, read: (text) => fromText(withEnds(text)) };
  return { text: escapedLines(value), isEscaped: true, read: unescapedLines };
}

function plainText(value: string): string | undefined {
  const text = decoded(value);
  return text === undefined || NOT_FOR_TEXT_AREAS.test(text) ? undefined : text;
}

/** Values that are compared. All are escaped if one has to be, or the byte 0x80 would look like the text `\x80`. */
export function shownAlike(...values: (Bytes | undefined)[]): (string | undefined)[] {
  const isEscaped = values.some((value) => value && plainText(value) === undefined);
  return values.map((value) => value && (isEscaped ? escapedLines(value) : decoded(value)));
}

/** Backslashes are doubled only before `xNN`, so that those of JSON and of paths look and are typed as anywhere else. */
function escapedLines(value: Bytes): string {
  const text = value.split("\n").map(escaped).join("\n");
  return text.replace(BACKSLASHES, (all, run: string, digits?: string) => (digits ? all : run.slice(run.length / 2)));
}

function unescapedLines(text: string): Bytes {
  return unescaped(text.replace(BACKSLASHES, (all, run: string, digits?: string) => (digits ? all : run + run)));
}

/** For a URL. Slashes are encoded too, or the browser would resolve `..` in a key. */
export function inUrl(bytes: Bytes): string {
  return bytes.replace(/[^\w.-]/g, (byte) => hex(byte, "%"));
}

function hex(bytes: string, mark: string): string {
  return Array.from(bytes, (byte) => mark + byte.charCodeAt(0).toString(16).padStart(2, "0")).join("");
}

function decoded(bytes: string): string | undefined {
  try {
    return DECODER.decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0)));
  } catch {
    return undefined;
  }
}
