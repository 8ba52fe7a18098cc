// A run of the editor's text with a mock for each task. It calls nothing and stores nothing, so it asks no question first.

import { useState } from "preact/hooks";
import { asFailure, request } from "../../api/http";
import type * as api from "../../api/schema";
import type { Graph } from "../../api/workflows";
import { Card, Notice } from "../../parts/basics";
import { Status, Texts } from "./parts";

/** The result, and the text that it is of. */
export type Tested = api.DefinitionTestResult & { graph: Graph; definition: string };

interface Props {
  definition: string;
  graph?: Graph;
  result?: Tested;
  onResult: (result?: Tested) => void;
}

export function TestRun({ definition, graph, result, onResult }: Props) {
  const [input, setInput] = useState("");
  const [ownMocks, setMocks] = useState<string>();
  const [refusal, setRefusal] = useState("");
  const [isBusy, setBusy] = useState(false);
  const mocks = ownMocks ?? proposedMocks(graph);
  const run = async () => {
    setBusy(true);
    setRefusal("");
    onResult(undefined);
    try {
      const json = { definition, input: input || "{}", mocks: mocks || "{}" };
      onResult({ ...(await request<Tested>("POST", "v1/definitions/test", { json })), definition });
    } catch (error) {
      setRefusal(asFailure(error).message);
    }
    setBusy(false);
  };
  const tools = (
    <>
      {result && <Status of={result.obstacle ? "unfinished" : result.status.toLowerCase()} />}
      <button type="button" disabled={isBusy} onClick={run}>
        Test
      </button>
    </>
  );
  const area = (label: string, value: string, set: (value: string) => void) => (
    <label>
      {label}, as JSON
      <textarea
        rows={5}
        spellcheck={false}
        placeholder="{}"
        value={value}
        onInput={(event) => set(event.currentTarget.value)}
      />
    </label>
  );
  return (
    <Card title="Test run" tools={tools}>
      <div class="trial">
        <div class="fields">
          {area("Input", input, setInput)}
          {area("Mocks", mocks, setMocks)}
        </div>
        <small>
          Nothing is called, and waits take no time. A mock is <code>{'{"Return": …}'}</code> or{" "}
          <code>{'{"Throw": {"Error": "…"}}'}</code>.
        </small>
      </div>
      {refusal && <Notice tone="error">{refusal}</Notice>}
      {result?.obstacle && <Notice tone="warning">{result.obstacle}</Notice>}
      {result && <Texts {...result} />}
    </Card>
  );
}

/** Lets each task return an empty object. */
function proposedMocks(graph?: Graph): string {
  const tasks = graph?.boxes.filter((box) => box.type === "Task") ?? [];
  const lines = tasks.map(({ state }) => `  ${JSON.stringify(state)}: {"Return": {}}`);
  return lines.length > 0 ? `{\n${lines.join(",\n")}\n}` : "";
}
