// How far a map run is. It counts items, also those that have no child yet, or whose children have expired.

import { type Counts, load, path, short } from "../../api/workflows";
import { count } from "../../format";
import { Card, Facts, Loaded, Notice } from "../../parts/basics";
import { usePoll } from "../../poll";
import { here, Status } from "./parts";

interface Described {
  executionArn: string;
  status: string;
  itemCounts: Counts;
  readerWarnings?: string[];
}

const STATES: [string, string][] = [
  ["pending", "Pending"],
  ["running", "Running"],
  ["succeeded", "Succeeded"],
  ["failed", "Failed"],
  ["timedOut", "Timed out"],
  ["aborted", "Aborted"],
  ["pendingRedrive", "To redrive"],
];

export function MapRun({ arn }: { arn: string }) {
  const of = path(["map-runs", arn]);
  const polled = usePoll(of, 1000, (signal) => load<Described>(of, signal));
  return (
    <Card title="Items of the map run">
      <Loaded from={polled}>{(run) => <Progress run={run} />}</Loaded>
    </Card>
  );
}

function Progress({ run }: { run: Described }) {
  const { total = 0, succeeded = 0, failed = 0, timedOut = 0, aborted = 0 } = run.itemCounts;
  const ended = succeeded + failed + timedOut + aborted;
  const parent = short(run.executionArn);
  const counts = STATES.filter(([state]) => run.itemCounts[state]).map(([state, title]) => [
    title,
    count(run.itemCounts[state] ?? 0),
  ]);
  const share = total > 0 ? `${Math.floor((100 * ended) / total)} % of ${count(total)}` : "0";
  return (
    <>
      <Facts
        of={{
          Execution: <a href={here({ execution: parent })}>{parent}</a>,
          Status: <Status of={run.status.toLowerCase()} />,
          Ended: total === 0 && run.status === "RUNNING" ? "Counting the items" : share,
          ...Object.fromEntries(counts),
        }}
      />
      {run.readerWarnings?.map((warning) => (
        <Notice key={warning} tone="warning">
          {warning}
        </Notice>
      ))}
    </>
  );
}
