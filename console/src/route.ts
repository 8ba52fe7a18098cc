// Routes are after the `#`, as in `#/keys?prefix=orders/`. So the node serves one page, and that page works under any path prefix.

import { Store } from "./store";

export interface Route {
  page: string;
  query: URLSearchParams;
}

type Parameters = Record<string, string | undefined>;

export const route = new Store(read());
addEventListener("hashchange", () => route.set(read()));

function read(): Route {
  const [, page, query] = /^#?\/?([^?]*)\??(.*)$/.exec(location.hash) ?? [];
  return { page: page || "overview", query: new URLSearchParams(query) };
}

/** The address of a page. Empty parameters are left out. */
export function link(page: string, parameters: Parameters = {}): string {
  const given = Object.entries(parameters).filter((pair): pair is [string, string] => Boolean(pair[1]));
  const query = new URLSearchParams(given).toString().replaceAll("%2F", "/");
  return `#/${page}${query && `?${query}`}`;
}

/** Changes parameters of the present page, without a new entry in the browser's history. */
export function refine(parameters: Parameters): void {
  const { page, query } = route.value;
  history.replaceState(null, "", link(page, { ...Object.fromEntries(query), ...parameters }));
  route.set(read());
}
