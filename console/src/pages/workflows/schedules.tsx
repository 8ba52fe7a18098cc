// The schedules of a state machine.

import { change, load, path, type Schedule } from "../../api/workflows";
import { duration } from "../../format";
import { Action } from "../../parts/action";
import { Badge, Card, Loaded } from "../../parts/basics";
import { Choice, Field, filled, JsonField } from "../../parts/fields";
import { usePoll } from "../../poll";
import { Deletion, Entries, type OfMachine, SETTINGS_PAUSE_MS, time } from "./parts";

const OVERLAPS = { ALLOW: "starts another", SKIP: "skips its turn", REPLACE: "stops it and starts another" };

export function Schedules({ machine, lacks }: OfMachine) {
  const parts = ["workflows", machine, "schedules"];
  const polled = usePoll(machine, SETTINGS_PAUSE_MS, (signal) => load<{ schedules: Schedule[] }>(path(parts), signal));
  const add = async (fields: FormData) => {
    const { name = "", overlap, ...json } = filled(fields);
    await change("PUT", [...parts, name], { ...json, overlap: overlap === "ALLOW" ? undefined : overlap });
    return `Scheduled ${name}.`;
  };
  const row = ({ name, cron, everySeconds = 0, timeZone, overlap, paused, nextDate }: Schedule) => {
    const verb = paused ? "Resume" : "Pause";
    const toggle = () => change("PATCH", [...parts, name], { paused: !paused }).then(() => `${verb}d ${name}.`);
    const notes = [
      cron && (timeZone ?? "UTC"),
      overlap && `${OVERLAPS[overlap]} if the last one runs`,
      !paused && nextDate && `next at ${time(nextDate)}`,
    ];
    return (
      <li key={name}>
        <span>
          <b>{name}</b> <code>{cron ?? `every ${duration(everySeconds * 1000)}`}</code>{" "}
          {paused && <Badge tone="warning">paused</Badge>}
          <small>{notes.filter(Boolean).join(" · ")}</small>
        </span>
        <Action verb={verb} title={`${verb} the schedule ${name}?`} lacks={lacks} perform={toggle}>
          <p>A paused schedule starts nothing.</p>
        </Action>
        <Deletion what="schedule" parts={[...parts, name]} lacks={lacks}>
          The executions that it has started go on.
        </Deletion>
      </li>
    );
  };
  const tools = (
    <Action verb="Schedule" title={`Start ${machine} at regular times`} lacks={lacks} perform={add}>
      <Field label="Name" name="name" required />
      <div class="fields">
        <Field label="Cron" name="cron" required placeholder="30 2 * * *, or rate(5 minutes)" />
        <Field label="Time zone" name="timeZone" placeholder="UTC, or such as Europe/Berlin" />
      </div>
      <Choice label="If its last execution still runs, it" name="overlap" options={Object.entries(OVERLAPS)} />
      <JsonField label="Input" name="input" />
    </Action>
  );
  return (
    <Card title="Schedules" tools={tools}>
      <Loaded from={polled}>{({ schedules }) => <Entries rows={schedules.map(row)} />}</Loaded>
    </Card>
  );
}
