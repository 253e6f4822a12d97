import assert from "node:assert/strict";
import { memberEvent } from "../../../core/contracts/membership.ts";
import { peerDown, peerUp } from "../../../core/contracts/peers.ts";
import { codeOf } from "../../../core/kernel/errors.ts";
import { FakeHost } from "../../../tests/doubles/kernel.ts";
import { eventsRoute, maxListeners } from "./events.ts";
import { event, eventStream } from "../../shared/http/event_stream.ts";
import type { AdminRouteInput } from "../../shared/http/router.ts";

const node = { cluster: "c", type: "sclerotia", id: "b", generation: 7, version: "1" } as const;
const access = { check: () => ({ name: "admin", scope: "operate" } as const) };
const ended = () => new AbortController();
const context = () => ({ request: new Request("http://localhost/") }) as AdminRouteInput;

/** The events that have come, as far as they fit one read. */
async function readOne(reader: ReadableStreamDefaultReader<Uint8Array>): Promise<unknown> {
  const { value } = await reader.read();
  const line = new TextDecoder().decode(value).split("\n").find((it) => it.startsWith("data: "));
  return JSON.parse(line!.slice("data: ".length));
}

Deno.test("what happens to nodes is streamed, and a client that goes makes room for another", async () => {
  const host = new FakeHost();
  const stop = ended();
  const route = eventsRoute({ host, access, stateOf: () => undefined, signal: stop.signal });
  const answers: Response[] = [];
  for (let i = 0; i < maxListeners; i++) answers.push(route.handler(context()) as Response);
  assert.equal(answers[0]!.headers.get("content-type"), "text/event-stream");
  assert.throws(() => route.handler(context()), (error) => codeOf(error) === "overloaded");
  host.emit(peerUp, node);
  const reader = answers[0]!.body!.getReader();
  assert.deepEqual(await readOne(reader), { at: host.wallTime(), type: "node_joined", node });
  await reader.cancel();
  await (route.handler(context()) as Response).body!.cancel();
  stop.abort();
  for (const { body } of answers.slice(1)) {
    for await (const _ of body!) {
      // Up to the end, which the endpoint's end brings.
    }
  }
});

Deno.test("of a node that gossips membership tells, of another its links", async () => {
  const host = new FakeHost();
  const stop = ended();
  const known = new Map<string, "alive" | "dead">([["b", "alive"]]);
  const route = eventsRoute({ host, access, stateOf: (id) => known.get(id), signal: stop.signal });
  const reader = (route.handler(context()) as Response).body!.getReader();
  const member = {
    id: "b",
    address: "10.0.0.2:7946",
    state: "alive",
    incarnation: 1,
    tags: {},
    node: { type: "sclerotia", cluster: "c", version: "1" },
    linkAddresses: [],
    since: 0,
    phi: undefined,
    distanceMs: undefined,
  } as const;
  host.emit(memberEvent, { type: "joined", member });
  host.emit(peerUp, node);
  host.emit(peerDown, { peer: node, reason: "idle", left: false });
  host.emit(memberEvent, { type: "suspected", member });
  host.emit(memberEvent, { type: "failed", member });
  host.emit(memberEvent, { type: "recovered", member });
  host.emit(memberEvent, { type: "left", member: { ...member, node: undefined } });
  host.emit(memberEvent, { type: "left", member });
  host.emit(peerUp, { ...node, id: "hyphae" });
  const seen: string[] = [];
  for (let i = 0; i < 6; i++) {
    const { type, node } = await readOne(reader) as { type: string; node: { id: string } };
    seen.push(`${type} ${node.id}`);
  }
  assert.deepEqual(seen, [
    "node_joined b",
    "node_suspected b",
    "node_failed b",
    "node_recovered b",
    "node_left b",
    "node_joined hyphae",
  ]);
  stop.abort();
  await reader.cancel();
});

Deno.test("items are pulled as the client reads, and a quiet stream shows that it lives", async () => {
  const host = new FakeHost();
  const items = [Promise.resolve("a"), Promise.withResolvers<string>()] as const;
  let pulled = 0;
  const ends: boolean[] = [];
  const body = eventStream(host, {
    async next() {
      const item = await (pulled++ === 0 ? items[0] : items[1].promise);
      return { done: false, value: item };
    },
    problem: () => ({}),
    finished: (clientGone) => void ends.push(clientGone),
  });
  await host.barrier();
  assert.equal(pulled, 1, "one item ahead of the reader, and no more");
  await host.advance(60_000);
  const reader = body.getReader();
  assert.deepEqual((await reader.read()).value, event("item", "a"));
  const quiet = reader.read();
  await host.advance(15_000);
  assert.deepEqual((await quiet).value, new TextEncoder().encode(":\n\n"));
  await reader.cancel();
  assert.deepEqual(ends, [true]);
  items[1].resolve("late");
  await host.barrier();
  assert.deepEqual(ends, [true], "told once");
  await host.advance(60_000);
});
