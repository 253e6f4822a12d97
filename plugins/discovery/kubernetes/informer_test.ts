// What a real API server does not do on demand. plugins/discovery/kubernetes_test.ts has the rest.
import assert from "node:assert/strict";
import { fakeHost } from "../../../tests/doubles/kernel.ts";
import type { Host } from "../../../core/kernel/host.ts";
import { untilAborted } from "../../../core/kit/timeout.ts";
import { maxObjects } from "../../shared/kubernetes/client.ts";
import { Informer, type InformerClient } from "./informer.ts";
import { StatusError } from "../../shared/kubernetes/status.ts";
import type { KubeObject } from "../../shared/kubernetes/types.ts";

const event = (type: string, name: string | undefined, resourceVersion: string) => ({
  type,
  object: { metadata: { name, resourceVersion } },
});
const status = (code: number, more = {}) => ({ kind: "Status", code, message: "no", ...more });

/** An informer whose watches yield these lines in turn. A watch that is `"silent"` never ends. */
function scripted(watches: (readonly unknown[] | "silent")[], items: KubeObject[] = []) {
  const log: string[] = [];
  const sleeps: number[] = [];
  let expire = () => {};
  const host: Host = {
    ...fakeHost(),
    now: () => 0,
    random: () => 0,
    sleep: (ms) => Promise.resolve(void sleeps.push(ms)),
    after: (_ms, run) => (expire = run, { [Symbol.dispose]() {} }),
  };
  const client: InformerClient = {
    origin: "https://api",
    list: <T>() => {
      log.push("list");
      return Promise.resolve({ items: items as T[], resourceVersion: "1" });
    },
    async *lines(path, signal) {
      log.push(`watch ${new URL(path, "https://api").searchParams.get("resourceVersion")}`);
      const lines = watches.shift() ?? [status(500)];
      if (lines !== "silent") return yield* lines;
      expire();
      await untilAborted(signal);
      throw signal.reason;
    },
    reconnect: () => Promise.resolve(void log.push("reconnect")),
  };
  const informer = new Informer(host, client, "/things");
  const seen: string[] = [];
  const run = () =>
    informer.run(
      (all) => void seen.push(all.length > 9 ? "many" : all.map((it) => it.metadata.name).join()),
      new AbortController().signal,
    );
  return { run, log, sleeps, seen };
}

Deno.test("a watch resumes from the last event or bookmark, without another list", async () => {
  const { run, log, seen } = scripted([
    [event("ADDED", "a", "2"), event("ADDED", "b", "3")],
    [event("DELETED", "a", "4"), event("BOOKMARK", undefined, "9")],
  ]);
  await assert.rejects(run(), { status: 500 });
  assert.deepEqual(log, ["list", "watch 1", "watch 3", "watch 9"]);
  assert.deepEqual([...new Set(seen)], ["", "a", "a,b", "b"]);
});

Deno.test("410 leads to a new list, as a response and as an event, with growing pauses", async () => {
  const { run, log, sleeps } = scripted([[status(410)], [{ type: "ERROR", object: status(410) }]]);
  await assert.rejects(run(), { status: 500 });
  assert.deepEqual(log, ["list", "watch 1", "list", "watch 1", "list", "watch 1"]);
  assert.deepEqual(sleeps, [100, 200]);
});

Deno.test("a watch that outlives its timeout is replaced on a new connection", async () => {
  const { run, log, seen } = scripted(["silent"]);
  await assert.rejects(run(), { status: 500 });
  assert.deepEqual(log, ["list", "watch 1", "reconnect", "watch 1"]);
  assert.equal(seen.length, 1, "silence confirms nothing");
});

Deno.test("the run after a 429 waits for as long as the server asked", async () => {
  const { run, sleeps } = scripted([[status(429, { details: { retryAfterSeconds: 7 } })]]);
  await assert.rejects(run(), { status: 429, code: "unavailable" });
  await assert.rejects(run(), { status: 500 });
  assert.deepEqual(sleeps, [7000]);
});

Deno.test("Retry-After is read from the header too, and is bounded", () => {
  const waitFor = (value: string) =>
    new StatusError("https://api", 429, "Too many", new Headers({ "retry-after": value }))
      .retryAfterMs;
  assert.deepEqual(["2", "86400", "-1", "soon"].map(waitFor), [2000, 60_000, 0, 0]);
});

Deno.test("a line that is no event, and one object too many, end the run", async () => {
  await assert.rejects(scripted([["Bad gateway"]]).run(), /answered a watch with: Bad gateway/);
  await assert.rejects(scripted([[null]]).run(), /an unexpected event/);
  const full = Array.from({ length: maxObjects }, (_, at) => ({ metadata: { name: `${at}` } }));
  await assert.rejects(scripted([[event("ADDED", "a", "2")]], full).run(), { code: "too_large" });
});
