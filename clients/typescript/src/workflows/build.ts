// The default name of a build: a hash of the program's own files.
//
// Node does not tell which ES modules it has loaded, so the relative imports are found in the text. A path in a comment
// counts too, which does no harm. Packages and aliases of paths are missed.

import { createHash } from "node:crypto";
import { readFileSync, statSync } from "node:fs";
import { dirname, resolve } from "node:path";
import { fileURLToPath } from "node:url";

const RELATIVE_IMPORT = /\b(?:from|import|require)\s*\(?\s*["'](\.\.?\/[^"'\n]*)["']/g;
/** What loaders and `require` add to a path. */
const ENDINGS = ["", ".ts", ".js", "/index.ts", "/index.js"];

/** Hashes these files, which are paths or URLs, and all that they import. Throws if one cannot be read. */
export function hashOfProgram(roots: Iterable<string>): string {
  const files = new Set([...roots].map((root) => (root.startsWith("file:") ? fileURLToPath(root) : root)));
  const digests = [];
  // The loop also visits the files that it adds.
  for (const file of files) {
    const text = readFileSync(file, "utf8");
    digests.push(hash(text));
    for (const [, path = ""] of text.matchAll(RELATIVE_IMPORT)) {
      const imported = fileAt(resolve(dirname(file), path));
      if (imported) files.add(imported);
    }
  }
  return hash(digests.sort().join()).slice(0, 12);
}

function fileAt(path: string): string | undefined {
  const candidates = [...ENDINGS.map((ending) => path + ending), path.replace(/js$/, "ts")];
  return candidates.find(isFile);
}

function isFile(path: string): boolean {
  try {
    return statSync(path).isFile();
  } catch {
    return false;
  }
}

function hash(text: string): string {
  return createHash("sha256").update(text).digest("hex");
}
