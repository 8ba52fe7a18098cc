// Fields that narrow a page. Their values are in its address, so that it can be bookmarked and sent.

import { useEffect, useRef } from "preact/hooks";
import { refine, route } from "../route";
import { useStore } from "../store";

const TYPING_PAUSE_MS = 250;

export function TextFilter({ name, label, hint }: { name: string; label: string; hint?: string }) {
  const value = useStore(route).query.get(name) ?? "";
  const field = useRef<HTMLInputElement>(null);
  const timer = useRef<number | undefined>(undefined);
  useEffect(() => {
    if (field.current && timer.current === undefined) field.current.value = value;
  }, [value]);
  useEffect(() => () => clearTimeout(timer.current), []);

  const onInput = () => {
    clearTimeout(timer.current);
    timer.current = setTimeout(() => {
      timer.current = undefined;
      refine({ [name]: field.current?.value });
    }, TYPING_PAUSE_MS);
  };
  return (
    <input
      ref={field}
      type="search"
      aria-label={label}
      placeholder={hint ?? label}
      spellcheck={false}
      autocapitalize="off"
      onInput={onInput}
    />
  );
}

/** `options` are pairs of a value and its text. A value from the address that is not among them is added. */
export function ChoiceFilter({ name, label, options }: { name: string; label: string; options: [string, string][] }) {
  const value = useStore(route).query.get(name) ?? "";
  const all = options.some(([its]) => its === value) ? options : [...options, [value, value]];
  return (
    <select aria-label={label} value={value} onChange={(event) => refine({ [name]: event.currentTarget.value })}>
      {all.map(([its, text]) => (
        <option key={its} value={its}>
          {text}
        </option>
      ))}
    </select>
  );
}
