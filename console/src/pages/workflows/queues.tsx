// The queues of activities, with their workers.

import type { User } from "../../api/user";
import { type Activity, grantName, load, type Paged, path, type Surveyed, short } from "../../api/workflows";
import { count, duration } from "../../format";
import { Badge, Empty, Loaded, Notice, Table } from "../../parts/basics";
import { Pager, usePages } from "../../parts/pager";
import { usePoll } from "../../poll";
import { here } from "./parts";
import { Policies } from "./policy";

/** A worker that is busy does not poll, so a short silence means nothing. */
const SILENCE_MS_MAX = 30_000;

/** What to say if tasks wait and no worker asks for them. While a node is silent, nobody knows that. */
export function neglect({ queue: { queued, pollers, lastPollDate } }: Activity, { unanswered }: Surveyed) {
  if (queued === 0 || pollers > 0 || unanswered.length > 0) return undefined;
  if (!lastPollDate) return "No worker has polled";
  const silence = Date.now() - lastPollDate * 1000;
  return silence > SILENCE_MS_MAX ? `No worker has polled in ${duration(silence)}` : undefined;
}

/** The limit of the `chosen` activity is shown above the list. */
export function Queues({ user, chosen }: { user: User; chosen?: string }) {
  return (
    <>
      {chosen && <Policies parts={["activities", chosen]} lacks={user.lacksGrant("activity", grantName(chosen))} />}
      <QueueList />
    </>
  );
}

function QueueList() {
  type List = Paged<"activities", Activity> & Surveyed;
  const pages = usePages(path(["activities"]));
  const polled = usePoll(pages.path, 1000, (signal) => load<List>(pages.path, signal));
  const row = (activity: Activity, surveyed: Surveyed) => {
    const { queued, pollers, lastPollDate, lastWorker } = activity.queue;
    const warning = neglect(activity, surveyed);
    const never = surveyed.unanswered.length > 0 ? "Not known" : "No worker has polled";
    const ago = lastPollDate ? `${duration(Date.now() - lastPollDate * 1000)} ago` : never;
    return (
      <tr key={activity.activityArn}>
        <th scope="row">
          <a href={here({ view: "queues", activity: short(activity.activityArn) })}>{short(activity.activityArn)}</a>
        </th>
        <td class="number">{count(queued)}</td>
        <td class="number">{count(pollers)}</td>
        <td>
          {warning ? <Badge tone="warning">{warning}</Badge> : pollers > 0 ? "now" : ago}{" "}
          <span class="quiet">{lastWorker}</span>
        </td>
      </tr>
    );
  };
  return (
    <div class="card">
      <Loaded from={polled}>
        {({ activities, unanswered, next }) => (
          <>
            {unanswered.map(({ node, reason }) => (
              <Notice key={node} tone="warning">
                The workers at node {node} are missing: {reason}
              </Notice>
            ))}
            {activities.length > 0 ? (
              <Table label="queues" columns={["Activity", "#Tasks waiting", "#Idle workers", "Last poll"]}>
                {activities.map((activity) => row(activity, { unanswered }))}
              </Table>
            ) : (
              <Empty title="There is no activity" command="quorate worker ACTIVITY -- COMMAND">
                Creating a state machine creates the activities that it names. A worker takes their tasks:
              </Empty>
            )}
            <Pager pages={pages} next={next} />
          </>
        )}
      </Loaded>
    </div>
  );
}
