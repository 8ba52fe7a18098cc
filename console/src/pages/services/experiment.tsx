// The groups of a service, their weights, and the verdict on each.

import { change, type Group, type Interval, keyOf } from "../../api/services";
import { count, rounded } from "../../format";
import { Action } from "../../parts/action";
import { Badge, Card, Table, type Tone } from "../../parts/basics";
import { FIGURES, FigureCells, Period } from "./figures";
import type { View } from "./service";

export const VERDICTS: Record<string, Tone> = { worse: "error", better: "good" };

export function Experiment({ user, service, live, isMeasuring }: View) {
  const { name, settings } = service;
  const weights = Object.entries(settings.groups ?? { default: 100 });
  const total = weights.reduce((sum, [, weight]) => sum + weight, 0);
  const experiment = live?.experiment;
  // New weights begin the measurement again.
  const isAwaited = isMeasuring || (Boolean(live?.seconds) && experiment?.seconds === 0);
  const perform = async (fields: FormData) => {
    const weightIn = (field: string) => (fields.get(field) ? Number(fields.get(field)) : null);
    const groups = Object.fromEntries(weights.map(([group]) => [group, weightIn(`of ${group}`)]));
    if (fields.get("new")) groups[String(fields.get("new"))] = weightIn("share") ?? 0;
    await change("PATCH", name, undefined, service.revision, { groups });
    return `The weights of ${name} are set.`;
  };
  const tools = (
    <>
      {weights.length > 1 && <Period seconds={experiment?.seconds} isMeasuring={isAwaited} />}
      <Action
        verb="Set weights"
        title={`Set the weights of the groups of ${name}?`}
        lacks={user.lacksWrite(keyOf(name, "settings"))}
        perform={perform}
      >
        <p>Groups share the requests by their weights, and the verdict begins again. An empty field removes a group.</p>
        {weights.map(([group, weight]) => (
          <label key={group}>
            {group}
            <input name={`of ${group}`} type="number" min={0} defaultValue={String(weight)} />
          </label>
        ))}
        <label>
          New group
          <input name="new" autocomplete="off" />
        </label>
        <label>
          Its weight
          <input name="share" type="number" min={0} />
        </label>
      </Action>
    </>
  );
  return (
    <Card title="Experiment" tools={tools}>
      {weights.length > 1 ? (
        <Table label="groups" stacks columns={["Group", "Verdict", "#Share", "#Requests", ...FIGURES]}>
          {weights.map(([group, weight]) => {
            const seen = isAwaited ? undefined : experiment?.groups.find((one) => one.name === group);
            return (
              <tr key={group}>
                <th scope="row">{group}</th>
                <td class="wraps wide">
                  {seen ? <Verdict {...seen} /> : isAwaited ? <span class="quiet">measuring…</span> : "–"}
                </td>
                <td class="number">{rounded((100 * weight) / (total || 1))} %</td>
                <td class="number">{seen ? count(seen.requests) : "–"}</td>
                <FigureCells of={seen} />
              </tr>
            );
          })}
        </Table>
      ) : (
        <p class="loading">To try a canary, give a second group a weight, and add a target to it.</p>
      )}
      {experiment && (
        <p class="more">
          Differences are against {experiment.baseline}, with intervals of 95 % confidence however often you look.
          {experiment.sticky && " Clients are sticky: if a few send most requests, the intervals are too narrow."}
        </p>
      )}
    </Card>
  );
}

function Verdict({ comparison }: Group) {
  if (!comparison) return <span class="quiet">baseline</span>;
  const difference = (measure: string, interval: Interval, scale: number, unit: string) => {
    const signed = (value: number) => `${value > 0 ? "+" : ""}${(value * scale).toFixed(2)}`;
    return (
      interval && (
        <small class={interval.low > 0 ? "why failing" : "why"}>
          {measure} {signed(interval.observed)} {unit} ({signed(interval.low)} to {signed(interval.high)})
        </small>
      )
    );
  };
  return (
    <>
      <Badge tone={VERDICTS[comparison.verdict]}>{comparison.verdict.replaceAll("-", " ")}</Badge>
      {difference("errors", comparison.errors, 100, "points")}
      {difference("refusals", comparison.refusals, 100, "points")}
      {difference("redirects", comparison.redirects, 100, "points")}
      {difference("p50", comparison.p50_ms, 1, "ms")}
      {difference("p99", comparison.p99_ms, 1, "ms")}
    </>
  );
}
