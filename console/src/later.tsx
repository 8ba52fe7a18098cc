// Loads the other pages while the first one is drawn.
//
// Rejected: loading each page at its first visit. The node may be gone by then, or run another release.

import type { ComponentProps, ComponentType } from "preact";
import { Failure } from "./api/http";
import { Loaded } from "./parts/basics";
import type { Polled } from "./poll";
import { Store, useStore } from "./store";

type Pages = typeof import("./pages/more");

const pages = new Store<Polled<Pages>>({});
import("./pages/more").then(
  (value) => pages.set({ value }),
  () => pages.set({ failure: new Failure(0, "This part of the console could not be loaded. Reload the page.") }),
);

/** Stands for one of these pages until it has come. */
export function later<Name extends keyof Pages>(name: Name): ComponentType<ComponentProps<Pages[Name]>> {
  return (props) => (
    <Loaded from={useStore(pages)}>
      {(loaded) => {
        const View = loaded[name] as ComponentType<typeof props>;
        return <View {...props} />;
      }}
    </Loaded>
  );
}
