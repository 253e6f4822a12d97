/** Programs that are wrong, each in one place, which must not compile. It is checked and never run. */
import {
  defineMessage,
  defineService,
  defineSession,
  defineTable,
  type Node,
  serviceError,
} from "../../../../mod.ts";
import { sessions } from "@mycnet/client";
import { z } from "zod";

const state = z.enum(["up", "down"]);
const shop = defineService("shop", {
  version: 1,
  methods: {
    state: { input: z.object({ of: z.string() }), output: z.object({ state }) },
    watch: { input: z.void(), stream: z.object({ type: z.literal("opened") }) },
    load: { input: z.void(), upload: state, output: z.number() },
  },
  errors: { Closed: z.object({ state }) },
});
const right = { state: () => ({ state: "up" as const }), watch: () => [], load: () => 1 };

/** Services. */
export function serve(node: Node): void {
  // @ts-expect-error -- "off" is none of the states.
  node.serve(shop, { ...right, state: () => ({ state: "off" }) });
  // @ts-expect-error -- the answer lacks its state.
  node.serve(shop, { ...right, state: () => ({}) });
  // @ts-expect-error -- the input has no such field.
  node.serve(shop, { ...right, state: ({ whose }) => ({ state: whose }) });
  // @ts-expect-error -- the item's type is another.
  node.serve(shop, { ...right, watch: () => [{ type: "closed" }] });
  node.serve(shop, {
    ...right,
    // @ts-expect-error -- the item's type is another.
    async *watch() {
      yield { type: "closed" };
    },
  });
  // @ts-expect-error -- only a method with items has them.
  node.serve(shop, { ...right, state: (_, { upload }) => upload });
  // @ts-expect-error -- there is no handler for `load`.
  node.serve(shop, { state: right.state, watch: right.watch });
  // @ts-expect-error -- the error's data is another.
  serviceError(shop, "Closed", { state: "off" });
}

const vote = defineMessage("custom.vote", z.string(), z.enum(["yes", "no"]));
const note = defineMessage("custom.note", state);

/** Messages. */
export async function messages(node: Node): Promise<void> {
  // @ts-expect-error -- that is no answer.
  node.handle(vote, () => "maybe");
  // @ts-expect-error -- an answer is missing.
  node.handle(vote, () => {});
  // @ts-expect-error -- that is no state.
  await node.send("b", note, "off");
  // @ts-expect-error -- nothing answers a note.
  await node.request("b", note, "up");
}

/** Callers. */
export async function call(node: Node): Promise<void> {
  const client = node.client(shop);
  // @ts-expect-error -- the input is missing.
  await client.state();
  // @ts-expect-error -- that is no state.
  await client.load(undefined, ["off"]);
}

const door = defineSession("door", {
  version: 1,
  state: z.object({ state }),
  methods: { set: { input: state, output: z.void() } },
});

/** Sessions. */
export async function session(node: Node): Promise<void> {
  // @ts-expect-error -- `create` is missing.
  node.host(door, { set: () => {} });
  // @ts-expect-error -- "off" is none of the states.
  node.host(door, { create: () => ({ state: "off" }), set: () => {} });
  // @ts-expect-error -- a service is not a session type.
  node.session(shop, "a");
  // @ts-expect-error -- "off" is none of the states.
  await node.session(door, "a").set("off");
  // @ts-expect-error -- the key's owner gets the call, not a chosen node.
  await node.session(door, "a").set("up", { node: "b" });
  // @ts-expect-error -- the type declares no events.
  node.session(door, "a").subscribe();
  // @ts-expect-error -- nor over HTTP.
  sessions<typeof door>("")("a").subscribe();
}

const method = { input: z.void(), output: z.void() };
const lamp = z.object({ state, watts: z.int() });
const lamps = defineTable("lamp", { state: lamp });
const fans = defineTable("fan", { state: z.object({ speed: z.int().default(1) }) });
const dimmers = defineTable("dimmer", { state: lamp, methods: { dim: method } });

/** Reserved names. */
export function reserved(): void {
  // @ts-expect-error -- `await` would call it.
  defineService("a", { version: 1, methods: { then: method } });
  // @ts-expect-error -- that is the handler of a new session.
  defineSession("b", { version: 1, state, methods: { create: method } });
  // @ts-expect-error -- and of a new record.
  defineTable("c", { state: lamp, methods: { create: method } });
  // @ts-expect-error -- every table has it.
  defineTable("d", { state: lamp, methods: { update: method } });
}

/** Tables. */
export async function table(node: Node): Promise<void> {
  // @ts-expect-error -- there is no handler for `dim`.
  node.host(dimmers);
  // @ts-expect-error -- nor here.
  node.host(dimmers, {});
  // @ts-expect-error -- the table's own `get` runs instead.
  node.host(dimmers, { dim() {}, get: () => ({ state: "up", watts: 1 }) });
  // @ts-expect-error -- a session type needs its handlers.
  node.host(door);
  // @ts-expect-error -- a session type is not a table.
  node.table(door);
  // @ts-expect-error -- `watts` is missing.
  await node.table(lamps).insert("a", { state: "up" });
  // @ts-expect-error -- "off" is none of the states.
  await node.table(lamps).update("a", { state: "off" });
  // @ts-expect-error -- there is no such field.
  await node.table(lamps).update("a", { volts: 1 });
  // @ts-expect-error -- a required field cannot be removed.
  await node.table(lamps).update("a", { watts: null });
  // @ts-expect-error -- nor can one with a default.
  await node.table(fans).update("a", { speed: null });
  // @ts-expect-error -- the function must return the changes.
  await node.table(lamps).update("a", (it) => void it.watts++);
  // @ts-expect-error -- the key may be absent.
  (await node.table(lamps).get("a")).watts;
  // @ts-expect-error -- a transaction locks keys, and has no queries.
  await node.transaction((tx) => tx.table(lamps).count());
}
