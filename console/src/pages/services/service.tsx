// One service: from its ports over its routes to its targets. What is stored shows at once, and the figures join it.

import { type Events, loadEvents } from "../../api/events";
import { get } from "../../api/http";
import {
  change,
  keyOf,
  type LiveService,
  PROXIES_PREFIX,
  type Route,
  SERVICES_PREFIX,
  type Service,
  servicePath,
} from "../../api/services";
import type { User } from "../../api/user";
import { count, rounded } from "../../format";
import { Action, Guarded } from "../../parts/action";
import { Card, Empty, Loaded, Notice, Page } from "../../parts/basics";
import { EventList } from "../../parts/events";
import { useFresh, usePoll } from "../../poll";
import { link } from "../../route";
import { Certificates } from "./certificates";
import { Charts } from "./charts";
import { EditedService } from "./editor";
import { Experiment } from "./experiment";
import { NoFigures, pauseOf } from "./figures";
import { Rollout } from "./rollout";
import { answers, conditions, RuleList } from "./rules";
import { Targets } from "./targets";

const EVENTS_MAX = 8;
const LIVE_PAUSE = pauseOf(1000);
/** Older figures would pass for live ones. */
const FIGURES_AGE_MAX_MS = 10_000;

export interface View {
  user: User;
  service: Service;
  live?: LiveService;
  /** Whether the first figures are on their way. They are the difference between two reports of a proxy. */
  isMeasuring?: boolean;
}

export function OneService({ user, name, mode }: { user: User; name: string; mode: "show" | "edit" }) {
  const prefix = keyOf(name);
  const mayRead = user.mayReadPrefix(prefix);
  const stored = usePoll(name, 2000, mayRead ? (signal) => get<Service>(servicePath(name), signal) : undefined);
  const isGone = stored.failure?.status === 404;
  const tools = (
    <>
      <a href={link("services")}>All services</a>
      {mode === "show" && stored.value && !isGone && <Changes user={user} service={stored.value} />}
    </>
  );
  return (
    <Page title={mode === "edit" ? `Edit ${name}` : name} tools={tools}>
      {!mayRead ? (
        <Empty title="You may not see this service">That needs the permission to read the prefix {prefix}.</Empty>
      ) : (
        <Loaded from={isGone && mode === "show" ? { failure: stored.failure } : stored}>
          {(service) =>
            mode === "edit" ? (
              <EditedService user={user} service={service} />
            ) : (
              <Details user={user} service={service} />
            )
          }
        </Loaded>
      )}
    </Page>
  );
}

function Changes({ user, service: { name, revision, targets } }: View) {
  const remove = async () => {
    await change("DELETE", name, undefined, revision);
    location.hash = link("services");
    return `Deleted ${name}.`;
  };
  return (
    <>
      <Guarded
        lacks={user.lacksWrite(keyOf(name, "settings"))}
        onClick={() => location.assign(link("services", { name, edit: "1" }))}
      >
        Edit
      </Guarded>
      <Action
        verb="Delete"
        title={`Delete ${name}?`}
        tone="danger"
        lacks={user.lacksWriteBelow(keyOf(name))}
        perform={remove}
      >
        <p>All proxies stop serving it. Its settings and its {count(targets.length, "target")} are removed.</p>
      </Action>
    </>
  );
}

function Details({ user, service }: View) {
  const { name } = service;
  const hasFigures = user.mayReadPrefix(PROXIES_PREFIX);
  const loadLive = (signal: AbortSignal) => get<LiveService>(`${servicePath(name)}/live`, signal);
  const polled = usePoll<LiveService>(name, LIVE_PAUSE, hasFigures ? loadLive : undefined);
  const live = useFresh(polled, FIGURES_AGE_MAX_MS);
  const events = usePoll<Events>(
    name,
    2000,
    user.mayList("node") ? (signal, last) => loadEvents({ service: name }, EVENTS_MAX, signal, last) : undefined,
  ).value;
  const problems = [
    polled.failure?.status ? `No figures: ${polled.failure.message}` : [],
    service.problems ?? [],
    live && !live.pending && live.proxies.length === 0 ? "No proxy runs. Start one with “quorate proxy”." : [],
    live?.proxies.flatMap((proxy) => proxy.problems.map((problem) => `Proxy ${proxy.name}: ${problem}`)) ?? [],
    service.warnings ?? [],
  ].flat();
  const isAwaited = hasFigures && !polled.value && !polled.failure;
  const isMeasuring = live ? live.pending || (!live.seconds && live.proxies.some((proxy) => proxy.serves)) : isAwaited;
  const view = { user, service, live, isMeasuring };
  return (
    <>
      {!hasFigures && <NoFigures />}
      {problems.length > 0 && (
        <Notice tone="warning">
          {problems.slice(0, 10).map((problem) => (
            <div key={problem}>{problem}</div>
          ))}
        </Notice>
      )}
      {hasFigures && <Charts live={live} />}
      <Rollout {...view} />
      <Ways {...view} />
      {service.settings.rules && (
        <Card title="Rules for every request">
          <div class="rules">
            <RuleList rules={service.settings.rules} />
          </div>
        </Card>
      )}
      <Certificates {...view} />
      <Targets {...view} />
      <Experiment {...view} />
      {events && events.events.length > 0 && (
        <Card title="Events" tools={<a href={link("events", { service: name })}>All events</a>}>
          <EventList {...events} />
        </Card>
      )}
    </>
  );
}

/** Each way on which a request arrives, and where it goes. */
function Ways({ user, service, live }: View) {
  const { name, settings, targets } = service;
  const loadOthers = (signal: AbortSignal) => get<{ services: Service[] }>(`v1/services?to=${name}`, signal);
  const others = usePoll(name, 10_000, user.mayReadPrefix(SERVICES_PREFIX) ? loadOthers : undefined).value?.services;
  const own = (
    <span>
      <b>{count(targets.length, "target")}</b>{" "}
      <small>{settings.election ? `the leader of ${settings.election}` : (settings.policy ?? "round-robin")}</small>
    </span>
  );
  const named = (to: string) => (to === name ? own : toService(to));
  const destination = ({ to = name, split, rules }: Route, from: Service) => (
    <div>
      {answers(rules) || answers(from.settings.rules) ? <b>the proxy answers</b> : split ? shares(split) : named(to)}
      <RuleList rules={rules} />
    </div>
  );
  const shares = (split: Record<string, number>) => {
    const total = Object.values(split).reduce((sum, weight) => sum + weight, 0);
    return Object.entries(split).map(([to, weight]) => (
      <div key={to}>
        {rounded((100 * weight) / total)} % {named(to)}
      </div>
    ));
  };
  const ways = (from: Service) => {
    const isOwn = from === service;
    const { hosts = [], listen = [], listen_plain = [], routes = [] } = from.settings;
    return (
      <li key={from.name}>
        <div class="port">
          {[hosts, listen].flat().map((address) => (
            <b key={address} class="mono">
              {address}
            </b>
          ))}
          <small>
            {transport(from)}
            {listen_plain.length > 0 && `, without TLS on ${[listen_plain].flat().join(", ")}`}
            {!isOwn && <>, of {toService(from.name)}</>}
          </small>
        </div>
        <ol>
          {routes
            .filter(({ to, split = {} }) => isOwn || to === name || Object.hasOwn(split, name))
            .map((rule, at) => (
              <li key={at}>
                <span class="mono">{conditions(rule)}</span> {destination(rule, from)}
              </li>
            ))}
          {isOwn && (
            <li>
              <span>{routes.length > 0 ? "everything else" : "everything"}</span> {destination({}, from)}
            </li>
          )}
        </ol>
      </li>
    );
  };
  const leading = others?.filter((other) => other.name !== name) ?? [];
  const serving = live?.proxies.filter((proxy) => proxy.serves).length;
  const tools = live?.proxies.length ? `served by ${serving} of ${live.proxies.length} proxies` : "";
  return (
    <Card title="Ports and routes" tools={<span class="quiet">{tools}</span>}>
      <ul class="ways">
        {(settings.hosts || settings.listen || settings.routes || leading.length === 0) && ways(service)}
        {leading.map(ways)}
      </ul>
    </Card>
  );
}

function toService(name: string) {
  return <a href={link("services", { name })}>{name}</a>;
}

function transport({ settings: { hosts, listen, protocol = "http", tls } }: Service): string {
  if (listen) return `${protocol}${tls ? " with TLS" : ""}`;
  return hosts ? `${protocol} with TLS, on the proxies’ ports` : "no port";
}
