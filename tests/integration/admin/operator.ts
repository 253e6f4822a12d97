/** A node with a queue, a workflow, a service and a table, and an operator's browser on it. */
import assert from "node:assert/strict";
import type { Browser } from "playwright-core";
import { z } from "zod";
import {
  defineQueue,
  defineService,
  defineSession,
  defineWorkflow,
  NonRetryableError,
} from "../../../mod.ts";
import { waitFor } from "../../harness/wait.ts";
import { shows, visit } from "./browser.ts";
import { lab } from "./fixture.ts";

const mails = defineQueue("mails", { version: 1, input: z.string() });
const order = defineWorkflow("order", { version: 1, input: z.any(), signals: { go: z.any() } });
const account = defineSession("account", {
  version: 1,
  state: z.object({ note: z.string() }),
  methods: { write: { input: z.string(), output: z.string() } },
});
const till = defineService("till", {
  version: 1,
  methods: {
    charge: { input: z.string(), output: z.int() },
    report: { input: z.string(), output: z.array(z.string()) },
    refund: { input: z.string(), output: z.int() },
    follow: { input: z.string(), stream: z.int() },
  },
});

/** Its jobs fail once. Its runs wait for a signal, and fail after it if their input is "fail". */
export async function application(size = 1) {
  await using stack = new AsyncDisposableStack();
  const it = stack.use(await lab(size));
  const [node] = it.cluster.nodes;
  const tried = new Set<string>();
  const calls = { charge: 0 };
  node.work(mails, (id) => {
    if (tried.has(id)) return;
    tried.add(id);
    throw new NonRetryableError("no");
  });
  node.host(order, async (input, run) => {
    await run.step("reserve", () => 1, { undo() {} });
    await run.step("check", () => {
      if (input !== "fail" || tried.has(run.id)) return;
      tried.add(run.id);
      throw new NonRetryableError("no");
    });
    await run.sleep("wait", "1d");
  });
  node.host(account, {
    create: () => ({ note: "" }),
    write: (note, { state }) => state.note = note,
  });
  node.serve(till, {
    charge: () => ++calls.charge,
    report: () => Array.from({ length: 2000 }, (_, i) => `row ${i} of the report`),
    refund: () => Promise.reject(new Error("no")),
    *follow() {
      yield* [1, 2, 3];
      throw new Error("no");
    },
  });
  const queue = node.queue(mails);
  return Object.assign(stack.move(), {
    ...it,
    node,
    queue,
    calls,
    run: (id: string) => node.workflow(order, id),
    account: (key: string) => node.session(account, key),
    till: node.client(till),
    async failJobs(prefix: string, count: number): Promise<void> {
      for (let i = 0; i < count; i++) {
        const id = prefix + i;
        await queue.add(id, { id });
        await assert.rejects(queue.result(id));
      }
    },
    async startRuns(prefix: string, count: number): Promise<void> {
      for (let i = 0; i < count; i++) {
        const run = await node.workflow(order, prefix + i).start(null);
        await waitFor("its sleep", run.get, (it) => it.state === "waiting");
      }
    },
    /** Opens a page of the dashboard, and accepts its questions. */
    async open(browser: Browser, path: string, scope = "operate") {
      const { body } = await it.ask("POST /api/v1/session/code", undefined, { scope });
      const { page } = await visit(browser, `${it.address}/#code=${body.code}`);
      page.on("dialog", (dialog) => dialog.accept());
      await shows(page, "node-1", ".tile");
      await page.evaluate(`location.hash = "/${path}"`);
      return page;
    },
  });
}
