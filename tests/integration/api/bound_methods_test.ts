/**
 * Programs take apart what they are given: `{ transaction }`, `const { client } = node`. So no
 * function that they can reach may look for its object in `this`. This looks at all of them, by
 * reflection: what is added later is looked at as well.
 */
import assert from "node:assert/strict";
import { z } from "zod";
import {
  bulk,
  capability,
  definePlugin,
  identity,
  type Membership,
  type MessageContext,
  messenger,
  nodeControl,
  peers,
  services,
} from "../../../plugin.ts";
import { defineService } from "../../../mod.ts";
import { simulate, simulatedNode } from "../../../simulation.ts";
import { createTestCluster } from "../../../testing.ts";

const service = defineService("shop", {
  version: 1,
  methods: {
    sell: { input: z.void(), output: z.void() },
    load: { input: z.void(), upload: z.string(), output: z.void() },
    watch: { input: z.void(), stream: z.string() },
  },
});

/** What of a message its handler's types show; the object does more. */
const messageNames: Record<keyof MessageContext, true> = {
  from: true,
  name: true,
  priority: true,
  affinity: true,
  fencingEpoch: true,
  signal: true,
  timeLeftMs: true,
  reliability: true,
  redelivered: true,
  transaction: true,
};
const membershipNames: Record<keyof Membership, true> = {
  members: true,
  member: true,
  join: true,
  leave: true,
  forceLeave: true,
  setTags: true,
  event: true,
  query: true,
  onMember: true,
  onMembers: true,
  onEvent: true,
  onQuery: true,
  keyring: true,
  distanceMs: true,
};

/** What its type shows of an object that does more. */
const shown = <T extends object>(value: T, names: Record<keyof T, true>) =>
  Object.fromEntries(Object.keys(names).map((key) => [key, Reflect.get(value, key)]));

/** Parts of the runtime that no type shows, and what is looked at by itself. */
const notShown = new Set(["constructor", "membership", "measures", "quiescing", "tag"]);

const sourceOf = (it: unknown) => Function.prototype.toString.call(it);
const isBuiltIn = (it: unknown) => sourceOf(it).includes("[native code]");

/** True for a function that works without its object: one that is bound, or does not speak of `this`. */
function isFree(it: unknown): boolean {
  if (isBuiltIn(it)) return true;
  const code = sourceOf(it)
    .replaceAll(/\/\*[^]*?\*\/|\/\/.*|"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'/g, "");
  return /^(async\s*)?(\([^]*?\)|\w+)\s*=>/.test(code) || !/\b(this|super)\b/.test(code);
}

/** The paths of all functions that need their object, in what can be reached from `value`. */
function bound(value: unknown, path: string, seen: Set<unknown> = new Set()): string[] {
  if (typeof value === "function") return isFree(value) ? [] : [path];
  if (typeof value !== "object" || value === null || seen.has(value)) return [];
  seen.add(value);
  const found: string[] = [];
  for (let at = value; at !== null; at = Object.getPrototypeOf(at)) {
    // What the platform gives (a signal, a list) is as everybody knows it.
    const { name } = at.constructor ?? {};
    if (Object.hasOwn(at, "constructor") && Reflect.get(globalThis, name) === at.constructor) break;
    // Symbols are for the language, which asks the object itself.
    for (const key of Object.getOwnPropertyNames(at)) {
      if (notShown.has(key)) continue;
      let inner: unknown;
      try {
        inner = Reflect.get(value, key);
      } catch {
        continue; // A getter that has nothing to give now.
      }
      found.push(...bound(inner, `${path}.${key}`, seen));
    }
  }
  return found;
}

Deno.test("every function that a program is given works on its own", async () => {
  const given: Record<string, unknown> = {};
  const nosy = definePlugin({
    name: "nosy",
    summary: "Shows its scope.",
    provides: capability<object>("nosy"),
    needs: { identity, peers, messenger, services, bulk, control: nodeControl },
    config: z.strictObject({}),
    setup: (scope) => given.scope = { ...scope, config: undefined },
  });
  await using cluster = await createTestCluster(2, { node: () => ({ plugins: { nosy } }) });
  const [a, b] = cluster.nodes;
  Object.assign(given, { cluster, node: a, member: a.members()[0], client: b.client(service) });
  a.use((call, next) => {
    given[`middleware of ${call.side}`] ??= call;
    return next();
  });
  b.use((call, next) => {
    given[`middleware of ${call.side}`] ??= call;
    return next();
  });
  given.serving = a.serve(service, {
    sell: (_, context) => void (given.call = context),
    load: (_, context) => void (given.upload = context),
    watch: (_, context) => [given.stream = context].map(() => "one"),
  });
  given.handling = a.handle(
    "custom.note",
    (_, context) => void (given.message = shown(context, messageNames)),
  );
  a.bulk.handle("file", async (transfer) => {
    given.transfer = transfer;
    await transfer.accept().cancel();
  });
  const client = b.client(service);
  await client.sell();
  await client.load(undefined, []);
  given.items = client.watch();
  await Array.fromAsync(client.watch());
  await b.request(a.id, "custom.note", new Uint8Array(1));
  await b.bulk.send(a.id, "file", () => new Blob(["x"]).stream()).catch(() => {});
  given.events = a.events();
  given.messages = a.messages("custom.other");
  const needed = Object.entries(given).flatMap(([name, it]) => bound(it, name));
  assert.deepEqual(needed, []);
  assert.equal(Object.keys(given).length, 17);
});

Deno.test("every function of the simulator and of its nodes works on its own", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const start = simulatedNode({
      plugins: {
        static: { seeds: ["a:7000"] },
        swim: { encryptKey: new Uint8Array(32).toBase64(), join: ["a:7946"] },
      },
    });
    const a = await sim.node("a", start);
    const b = await sim.node("b", start);
    let context: unknown;
    a.value.handle("custom.note", (_, it) => void (context = shown(it, messageNames)));
    await b.value.send("a", "custom.note", new Uint8Array(1), { reliability: "guaranteed" });
    await sim.run(20_000);
    assert.notEqual(context, undefined);
    const membership = shown(a.value.membership!, membershipNames);
    const given = { sim, context, membership };
    assert.deepEqual(Object.entries(given).flatMap(([name, it]) => bound(it, name)), []);
  });
});

Deno.test("a node binds each of its methods once, not for each call", async () => {
  await using cluster = await createTestCluster(1);
  const [node] = cluster.nodes;
  assert.equal(node.request, node.request);
  Object.freeze(node);
  assert.equal(typeof node.send, "function");
});
