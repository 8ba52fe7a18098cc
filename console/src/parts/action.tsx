// A button that changes the cluster. It asks first, and shows a refusal where it asked.

import type { ComponentChildren } from "preact";
import { useId, useLayoutEffect, useRef, useState } from "preact/hooks";
import { asFailure } from "../api/http";
import { refresh } from "../poll";
import { Store } from "../store";
import { Notice } from "./basics";

const TOAST_MS = 5000;

/** What the last action did. */
export const toast = new Store("");
let toastTimer: number | undefined;

interface Question {
  /** The verb on the button that confirms. */
  verb: string;
  title: string;
  tone?: "danger" | "primary";
  /** Carries the action out with the fields of the dialog, and says what was done. */
  perform: (fields: FormData) => Promise<string>;
  children: ComponentChildren;
}

/** `lacks` is the right that the user would need, and does not have. */
export function Action({ lacks, ...question }: Question & { lacks?: string }) {
  // The question stays as it was asked, though the page below it changes: the user confirms what the user has read.
  const [asked, setAsked] = useState<Question>();
  const ask = () => setAsked(lacks ? undefined : question);
  return (
    <>
      <Guarded lacks={lacks} onClick={ask}>
        {question.verb}
      </Guarded>
      {asked && <Dialog {...asked} onClose={() => setAsked(undefined)} />}
    </>
  );
}

/** A button that says which right is missing, to the mouse, the keyboard and a finger alike. */
export function Guarded(props: { lacks?: string; onClick: () => void; children: ComponentChildren }) {
  const why = props.lacks && `You need ${props.lacks}.`;
  return (
    <button type="button" aria-disabled={Boolean(why)} title={why} onClick={why ? () => announce(why) : props.onClick}>
      {props.children}
    </button>
  );
}

function Dialog({ verb, title, tone = "primary", perform, children, onClose }: Question & { onClose: () => void }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const heading = useId();
  const [isBusy, setBusy] = useState(false);
  const [refusal, setRefusal] = useState("");
  useLayoutEffect(() => dialog.current?.showModal(), []);

  const submit = async (event: Event) => {
    event.preventDefault();
    setBusy(true);
    try {
      announce(await perform(new FormData(event.target as HTMLFormElement)));
      dialog.current?.close();
    } catch (error) {
      const { isUnknown, message } = asFailure(error);
      setRefusal(
        isUnknown ? `It is not known whether this was done. Look before you try again. (${message})` : message,
      );
    }
    setBusy(false);
    refresh();
  };

  return (
    <dialog ref={dialog} aria-labelledby={heading} onClose={onClose}>
      <form onSubmit={submit}>
        <h2 id={heading}>{title}</h2>
        {children}
        {refusal && <Notice tone="error">{refusal}</Notice>}
        <footer>
          <button type="button" onClick={() => dialog.current?.close()}>
            Cancel
          </button>
          <button type="submit" class={tone} disabled={isBusy}>
            {verb}
          </button>
        </footer>
      </form>
    </dialog>
  );
}

export function announce(text: string): void {
  toast.set(text);
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => toast.set(""), TOAST_MS);
}
