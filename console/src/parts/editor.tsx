// What editors share: a text of JSON, which the node checks whenever the user stops typing.

import { useEffect, useState } from "preact/hooks";
import { Badge } from "./basics";

const TYPING_PAUSE_MS = 400;
/** How long a verdict stands while the user types nothing. */
export const REVIEW_PAUSE_MS = 60_000;

export function Source(props: { label: string; rows: number; text: string; onInput: (text: string) => void }) {
  return (
    <textarea
      class="source"
      aria-label={`${props.label}, as JSON`}
      rows={props.rows}
      wrap="off"
      spellcheck={false}
      autocapitalize="off"
      value={props.text}
      onInput={(event) => props.onInput(event.currentTarget.value)}
    />
  );
}

export function Validity({ isValid }: { isValid: boolean }) {
  return <Badge tone={isValid ? "good" : "error"}>{isValid ? "valid" : "not valid"}</Badge>;
}

/** The value as it was when the user last stopped typing. */
export function useSettled<T>(value: T): T {
  const [settled, setSettled] = useState(value);
  useEffect(() => {
    const timer = setTimeout(() => setSettled(value), TYPING_PAUSE_MS);
    return () => clearTimeout(timer);
  }, [value]);
  return settled;
}
