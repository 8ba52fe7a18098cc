// All services with their sums, and the proxies that serve them.

import { get } from "../../api/http";
import { type LiveServices, PROXIES_PREFIX, SERVICES_PREFIX, type Summary } from "../../api/services";
import type { User } from "../../api/user";
import { count } from "../../format";
import { Guarded } from "../../parts/action";
import { Badge, Card, Empty, Loaded, Page, Table } from "../../parts/basics";
import { ChoiceFilter, TextFilter } from "../../parts/filter";
import { Pager, usePages } from "../../parts/pager";
import { usePoll } from "../../poll";
import { link, route } from "../../route";
import { useStore } from "../../store";
import { Editor, type Kind } from "./editor";
import { FIGURES, FigureCells, NoFigures, pauseOf, StateBadges } from "./figures";
import { OneService } from "./service";

const PAUSE = pauseOf(1500);
const HOSTS_SHOWN_MAX = 2;
const KINDS: Kind[] = ["site", "service"];
const CHOICES: [string, string][] = [
  ["", "All services"],
  ["1", "With trouble"],
];

export function ServicesPage({ user }: { user: User }) {
  const { query } = useStore(route);
  const name = query.get("name");
  if (name) return <OneService key={name} user={user} name={name} mode={query.has("edit") ? "edit" : "show"} />;
  const created = KINDS.find((kind) => kind === query.get("new"));
  if (created) {
    return (
      <Page title={`New ${created}`} tools={<a href={link("services")}>All services</a>}>
        <Editor key={created} user={user} kind={created} />
      </Page>
    );
  }
  const tools = KINDS.map((kind) => (
    <Guarded key={kind} lacks={user.lacksAnyWrite()} onClick={() => location.assign(link("services", { new: kind }))}>
      New {kind}
    </Guarded>
  ));
  return (
    <Page title="Services" tools={tools}>
      {user.mayReadPrefix(SERVICES_PREFIX) ? <All user={user} /> : <Own user={user} />}
    </Page>
  );
}

/** Stands for the list, and leads to the services that the user may read. */
function Own({ user }: { user: User }) {
  const names = user.readable().prefixes.flatMap((prefix) => /^quorate\/services\/([^/]+)\/$/.exec(prefix)?.[1] ?? []);
  return (
    <div class="card">
      <Empty title="You may not list all services">
        That needs the permission to read the prefix {SERVICES_PREFIX}.{names.length > 0 && " You may open:"}
        {names.map((name) => (
          <a key={name} class="start" href={link("services", { name })}>
            {name}
          </a>
        ))}
      </Empty>
    </div>
  );
}

function All({ user }: { user: User }) {
  const { query } = useStore(route);
  const hasFigures = user.mayReadPrefix(PROXIES_PREFIX);
  const filter = new URLSearchParams({
    search: query.get("search") ?? "",
    troubled: `${!!query.get("troubled")}`,
    settings_only: `${!hasFigures}`,
  });
  const pages = usePages(`v1/live-services?${filter}`);
  const polled = usePoll<LiveServices>(pages.path, PAUSE, (signal) => get<LiveServices>(pages.path, signal));
  return (
    <>
      <div class="toolbar">
        <TextFilter name="search" label="Search" hint="Name, host or port" />
        <ChoiceFilter name="troubled" label="Trouble" options={CHOICES} />
      </div>
      <Loaded from={polled}>
        {({ total, troubled, seconds, services, next, proxies, pending }) => (
          <>
            <Card
              title="Services"
              tools={
                <>
                  {troubled > 0 && <a href={link("services", { troubled: "1" })}>{count(troubled)} with trouble</a>}
                  <span class="quiet">{count(total)} in all</span>
                </>
              }
            >
              {!hasFigures && <NoFigures />}
              {services.length > 0 ? (
                <Table label="services" stacks columns={["Service", "Reached at", "Targets", ...FIGURES]}>
                  {services.map((service) => (
                    <ServiceRow
                      key={service.name}
                      service={service}
                      isMeasured={seconds > 0 && proxies.some((proxy) => proxy.answers)}
                    />
                  ))}
                </Table>
              ) : total > 0 ? (
                <Empty title="No service matches" />
              ) : (
                <Empty title="There are no services" command="quorate service create web --listen :8080">
                  A service is a port, and the targets that get its requests. A site shares its port with others. Create
                  one above, or with:
                </Empty>
              )}
              <Pager pages={pages} next={next?.slice(1)} />
            </Card>
            {hasFigures && !pending && <Proxies proxies={proxies} />}
          </>
        )}
      </Loaded>
    </>
  );
}

function ServiceRow({ service, isMeasured }: { service: Summary; isMeasured: boolean }) {
  const { name, hosts, listen, routes, states, trouble } = service;
  const moreHosts = hosts.length - HOSTS_SHOWN_MAX;
  return (
    <tr>
      <th scope="row">
        <a href={link("services", { name })}>{name}</a> {service.groups > 1 && <Badge tone="info">experiment</Badge>}{" "}
        {trouble && <Badge tone={service.unavailable ? "error" : "warning"}>{trouble}</Badge>}
      </th>
      <td class="cut">
        {hosts.length > 0 && (
          <div class="cut" title={hosts.join(", ")}>
            <span class="mono">{hosts.slice(0, HOSTS_SHOWN_MAX).join(", ")}</span>
            {moreHosts > 0 && <small> and {moreHosts} more</small>}
          </div>
        )}
        <span class="mono">{listen.join(", ")}</span>{" "}
        <small>
          {listen.length > 0 ? service.protocol : hosts.length > 0 ? "the proxies’ ports" : "no port"}
          {routes > 0 && `, ${count(routes, "route")}`}
        </small>
      </td>
      <td>
        {Object.keys(states).length > 0 ? (
          <StateBadges states={states} text={(state, amount) => `${amount} ${state}`} />
        ) : (
          <span class="quiet">{service.targets || "none"}</span>
        )}
      </td>
      <FigureCells of={isMeasured && service.targets > 0 ? service : undefined} />
    </tr>
  );
}

function Proxies({ proxies }: Pick<LiveServices, "proxies">) {
  return (
    <Card title="Proxies">
      {proxies.length > 0 ? (
        <Table label="proxies" stacks columns={["Proxy", "Admin address", "#Services", "State"]}>
          {proxies.map(({ name, admin, answers, service_count, problem_count, problems }) => (
            <tr key={name}>
              <th scope="row">{name}</th>
              <td class="mono">{admin}</td>
              <td class="number">{answers ? count(service_count) : "–"}</td>
              <td class="wraps wide">
                <Badge tone={problem_count ? "warning" : "good"}>
                  {!answers ? "no report" : problem_count ? count(problem_count, "problem") : "well"}
                </Badge>
                {problems.map((problem) => (
                  <small key={problem} class="why">
                    {problem}
                  </small>
                ))}
              </td>
            </tr>
          ))}
        </Table>
      ) : (
        <Empty title="No proxy runs" command="quorate proxy --admin :9900">
          Start one on each machine that is to serve the services:
        </Empty>
      )}
    </Card>
  );
}
