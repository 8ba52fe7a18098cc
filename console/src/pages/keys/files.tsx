// Saves the keys of a prefix as a file, and writes those of a file after it has shown the differences.

import { useState } from "preact/hooks";
import { save } from "../../api/backups";
import { Failure } from "../../api/http";
import { type Compares, differences, exported, type KeyFile, readKeyFile, write } from "../../api/key_file";
import type { Write } from "../../api/keys";
import type { User } from "../../api/user";
import { type Bytes, escaped } from "../../bytes";
import { count } from "../../format";
import { Action } from "../../parts/action";
import { Badge, Card, Empty, Notice } from "../../parts/basics";
import { Difference } from "../../parts/difference";

const ROWS_SHOWN_MAX = 500;

interface Props {
  user: User;
  prefix: Bytes;
  compares: Compares;
}

export function KeyFiles({ user, prefix, compares }: Props) {
  const [preview, setPreview] = useState<{ file: KeyFile; writes: Write[] }>();
  const [problem, setProblem] = useState("");
  const [prunes, setPrunes] = useState(false);
  const below = prefix ? `the keys below ${escaped(prefix)}` : "all keys";

  const download = async () => {
    const { text, keys, leased } = await exported(prefix, compares);
    save(new Blob([text], { type: "application/json" }), "keys.json");
    return `keys.json has ${count(keys, "key")}.${leased ? ` ${count(leased)} with a lease are left out.` : ""}`;
  };
  const choose = async (input: HTMLInputElement) => {
    const chosen = input.files?.[0];
    if (!chosen) return;
    setPreview(undefined);
    setProblem("");
    try {
      const file = await readKeyFile(chosen);
      setPreview({ file, writes: await differences(file, compares) });
    } catch (error) {
      const { message } = error as Error;
      setProblem(error instanceof Failure ? message : `${chosen.name} is no file of keys: ${message}.`);
    }
    input.value = ""; // so that the same file can be chosen again
  };
  const writes = preview?.writes.filter((one) => prunes || one.value !== undefined) ?? [];
  const perform = async () => {
    await write(writes, compares);
    setPreview(undefined);
    return `${count(writes.length, "change")} written.`;
  };
  const lacks = user.mayReadPrefix(prefix) ? undefined : `the permission to read ${below}`;
  const tools = (
    <Action verb="Export" title={`Export ${below}?`} lacks={lacks} perform={download}>
      <p>The file is JSON, which this page and “quorate key import” read. Keys with a lease are left out.</p>
    </Action>
  );

  return (
    <Card title="Files" tools={tools}>
      <div class="editor">
        <label>
          File to import
          <input type="file" accept=".json,application/json" onChange={(event) => choose(event.currentTarget)} />
        </label>
        {problem && <Notice tone="error">{problem}</Notice>}
        {preview?.file.prefix !== undefined && (
          <fieldset>
            <label>
              <input type="checkbox" checked={prunes} onChange={() => setPrunes(!prunes)} /> Delete the keys that the
              file lacks{preview.file.prefix && ` below ${escaped(preview.file.prefix)}`}
            </label>
          </fieldset>
        )}
        {writes.length > 0 && (
          <footer>
            <Action verb="Import" title="Write these changes?" lacks={user.lacksAnyWrite()} perform={perform}>
              <p>{summary(writes)}. The import stops at a key that somebody has changed since the preview.</p>
            </Action>
          </footer>
        )}
      </div>
      {preview && <Preview writes={writes} />}
    </Card>
  );
}

function Preview({ writes }: { writes: Write[] }) {
  if (writes.length === 0) return <Empty title="The keys are as in the file" />;
  return (
    <>
      <p class="more">{summary(writes)}</p>
      <div class="history">
        {writes.slice(0, ROWS_SHOWN_MAX).map((one) => (
          <Row key={one.key} write={one} />
        ))}
      </div>
      {writes.length > ROWS_SHOWN_MAX && <p class="more">… {count(writes.length - ROWS_SHOWN_MAX, "more change")}</p>}
    </>
  );
}

function Row({ write }: { write: Write }) {
  const [isOpen, setOpen] = useState(false);
  const kind = kindOf(write);
  return (
    <details onToggle={(event) => setOpen(event.currentTarget.open)}>
      <summary>
        <Badge tone={({ create: "good", change: "plain", delete: "error" } as const)[kind]}>{kind}</Badge>{" "}
        <span class="mono">{escaped(write.key)}</span>
      </summary>
      {isOpen && <Difference before={write.expected?.value} after={write.value} />}
    </details>
  );
}

function kindOf({ value, expected }: Write): "create" | "change" | "delete" {
  if (value === undefined) return "delete";
  return expected ? "change" : "create";
}

function summary(writes: Write[]): string {
  const of = (kind: string) => `${count(writes.filter((one) => kindOf(one) === kind).length)} to ${kind}`;
  return ["create", "change", "delete"].map(of).join(", ");
}
