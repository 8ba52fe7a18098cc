// Tasks on other services: those that this cluster cannot run, and what a service was asked and has answered.

import { stringify } from "lossless-json";
import { parseExactly, request } from "../../api/http";
import type { Visit } from "../../api/workflows";
import { count } from "../../format";
import { Notice } from "../../parts/basics";
import { usePoll } from "../../poll";
import { Text } from "./parts";

/** Settings change only when a node restarts. */
const REVIEW_PAUSE_MS = 60_000;
const SHOWN_MAX = 5;

interface Review {
  diagnostics: { code: string; message: string; location?: string }[];
}

/** A definition that an earlier release has accepted may have errors, too. */
export function Warnings({ definition, type }: { definition?: string; type: string }) {
  const { value } = usePoll(definition ?? "", REVIEW_PAUSE_MS, (signal) =>
    request<Review>("POST", "v1/definitions/validate", { json: { definition, type }, signal }),
  );
  // That warning is about the roles of this page's user, and tasks run with those of the definition's author.
  const found = value?.diagnostics.filter(({ code }) => code !== "TASK_NOT_PERMITTED") ?? [];
  if (found.length === 0) return null;
  return (
    <Notice tone="warning">
      {found.slice(0, SHOWN_MAX).map(({ message, location }) => {
        const state = location?.match(/.*\/States\/(.*)\/(Resource|Parameters|Arguments)(\/\w+)*$/)?.[1];
        return (
          <p key={`${location} ${message}`}>
            {state && <b>{state}: </b>}
            {message}
          </p>
        );
      })}
      {found.length > SHOWN_MAX && <p>And {count(found.length - SHOWN_MAX, "other task")}.</p>}
    </Notice>
  );
}

/** The answer to a submission is shown without its HTTP headers, which would hide the job's id. */
export function Call({ parameters, submitted }: Visit) {
  const answer = submitted && parseExactly<object | null>(submitted);
  const own = Object.entries(answer || {}).filter(([name]) => !name.startsWith("Sdk"));
  return (
    <>
      <Text title="Parameters" text={parameters} />
      <Text title="Submitted" text={submitted && stringify(Object.fromEntries(own))} />
    </>
  );
}
