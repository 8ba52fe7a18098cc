// The fields of dialogs and forms, and how their values are read.

/** A longer text is edited as it is, since the spaces could take it beyond what a node accepts. */
const INDENTED_CHARS_MAX = 50_000;

interface Input {
  label: string;
  name: string;
  required?: boolean;
  placeholder?: string;
  defaultValue?: string;
}

/** For a field whose value the page holds. A dialog reads its fields only when it is confirmed. */
interface Controlled {
  value?: string;
  onInput?: (event: { currentTarget: { value: string } }) => void;
}

export function Field({ label, ...input }: Input & Controlled & { pattern?: string }) {
  return (
    <label>
      {label}
      <input autocomplete="off" autocapitalize="off" spellcheck={false} {...input} />
    </label>
  );
}

export function NumberField({ label, value, ...input }: Input & { value?: number; min: number; max?: number }) {
  return (
    <label>
      {label}
      <input type="number" defaultValue={`${value ?? ""}`} {...input} />
    </label>
  );
}

export function JsonField({ label, name, value = "" }: { label: string; name: string; value?: string }) {
  return (
    <label>
      {label}, as JSON
      <textarea name={name} rows={6} spellcheck={false} placeholder="{}" defaultValue={indented(value)} />
    </label>
  );
}

/** `options` are pairs of a value and its text. */
export function Choice({ label, name, options, value, onInput }: Input & Controlled & { options: [string, string][] }) {
  return (
    <label>
      {label}
      <select {...{ name, value, onInput }}>
        {options.map(([its, text]) => (
          <option key={its} value={its}>
            {text}
          </option>
        ))}
      </select>
    </label>
  );
}

/** The fields that are filled in. */
export function filled(fields: FormData): Record<string, string | undefined> {
  return Object.fromEntries([...fields].filter(([, value]) => value).map(([name, value]) => [name, `${value}`]));
}

/** Spreads JSON of one line over several. It changes only spaces: parsing would reorder members and round numbers. */
export function indented(json: string): string {
  if (json.includes("\n") || json.length > INDENTED_CHARS_MAX) return json;
  let depth = 0;
  const newLine = () => `\n${"  ".repeat(Math.max(depth, 0))}`;
  return json.replace(/"(?:\\.|[^"\\])*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") {
      depth++;
      return token + newLine();
    }
    if (token === "}" || token === "]") {
      depth--;
      return newLine() + token;
    }
    if (token === ",") return token + newLine();
    return token === ":" ? ": " : token.trim();
  });
}
