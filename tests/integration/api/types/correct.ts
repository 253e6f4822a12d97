/**
 * Programs that are right, and so must compile as they are written here: the answers of handlers
 * are enums, literals and tagged unions, and no handler names a type. It is checked and never run.
 */
import {
  defineMessage,
  defineService,
  defineSession,
  defineTable,
  isServiceError,
  isUniqueViolation,
  type Node,
  serviceError,
} from "../../../../mod.ts";
import { sessions } from "@mycnet/client";
import { z } from "zod";

const state = z.enum(["up", "down"]);
const event = z.discriminatedUnion("type", [
  z.object({ type: z.literal("opened"), at: z.number() }),
  z.object({ type: z.literal("closed"), why: z.enum(["idle", "error"]) }),
]);

const shop = defineService("shop", {
  version: 1,
  methods: {
    state: { input: z.void(), output: z.object({ state }) },
    flag: { input: z.string(), output: z.literal(true) },
    pair: { input: z.void(), output: z.tuple([state, z.number()]) },
    list: { input: z.object({ of: state }), output: z.array(event) },
    watch: { input: z.void(), stream: event },
    load: { input: z.void(), upload: event, output: state },
    mirror: { input: z.void(), upload: event, stream: event },
  },
  errors: { Closed: z.object({ state }) },
});

/** Each form in which a handler may answer. */
export function serve(node: Node): void {
  node.serve(shop, {
    state: () => ({ state: "up" }),
    flag: (name) => {
      if (name === "") throw serviceError(shop, "Closed", { state: "down" });
      return true;
    },
    pair: () => ["up", 1],
    list: ({ of }) => of === "up" ? [{ type: "opened", at: 1 }] : [],
    async *watch() {
      yield { type: "opened", at: 1 };
      yield { type: "closed", why: "idle" };
    },
    async load(_, { upload }) {
      for await (const it of upload) if (it.type === "closed") return "down";
      return "up";
    },
    mirror: (_, { upload }) => upload,
  });
  node.serve(shop, {
    state: async () => await Promise.resolve({ state: "up" }),
    flag: () => Promise.resolve(true),
    pair: async () => {
      await Promise.resolve();
      return ["down", 2];
    },
    list: async function () {
      return await Promise.resolve([{ type: "closed", why: "error" }]);
    },
    *watch() {
      yield { type: "opened", at: 1 };
    },
    load: () => "up",
    async *mirror(_, { upload }) {
      for await (const it of upload) yield it;
      yield { type: "closed", why: "idle" };
    },
  });
  node.serve(shop, {
    state: () => ({ state: "down" }),
    flag: () => true,
    pair: () => ["up", 1],
    list: () => [],
    watch: () => [{ type: "opened", at: 1 }],
    load: () => "up",
    mirror: () => [],
  });
}

const vote = defineMessage("custom.vote", z.string(), z.enum(["yes", "no"]));
const ask = defineMessage("custom.ask", z.void(), event);
const note = defineMessage("custom.note", state);

/** Messages, sent and handled. */
export async function messages(node: Node): Promise<void> {
  node.handle(vote, () => "yes");
  node.handle(vote, async (name) => await Promise.resolve(name === "" ? "no" : "yes"));
  node.handle(ask, () => ({ type: "opened", at: 1 }));
  node.handle(ask, () => Promise.resolve({ type: "closed", why: "idle" }));
  node.handle(note, (it) => void (it === "up"));
  await node.send("b", note, "up");
  const answer: "yes" | "no" = await node.request("b", vote, "x");
  await node.broadcast(note, answer === "yes" ? "up" : "down");
}

/** Callers, and what stands around calls. */
export async function call(node: Node): Promise<void> {
  const client = node.client(shop);
  const { state: now } = await client.state();
  if (now === "up") await client.list({ of: "up" }, { timeout: "1s" });
  await client.load(undefined, [{ type: "opened", at: 1 }]);
  for await (const it of client.watch()) if (it.type === "closed") console.log(it.why);
  node.use((_, next) => next());
  node.use(async ({ side, metadata }, next) => {
    if (side === "client") metadata.who = "me";
    return await next();
  });
}

const door = defineSession("door", {
  version: 1,
  state: z.object({ state }),
  events: event,
  methods: { set: { input: state, output: state }, get: { input: z.void(), output: state } },
  errors: { Stuck: z.object({ state }) },
});

/** Sessions. */
export async function session(node: Node): Promise<void> {
  node.host(door, {
    create: () => ({ state: "up" }),
    get: (_, { state }) => state.state,
    set(next, { state, publish, setTimer }) {
      if (next === state.state) throw serviceError(door, "Stuck", { state: "down" });
      publish({ type: "closed", why: "idle" });
      setTimer("close", { method: "set", input: "down", after: "1m" });
      return state.state = next;
    },
  });
  const overHttp = sessions<typeof door>("https://api.example/services/door");
  for (const front of [node.session(door, "front"), overHttp("front")]) {
    (await front.set(await front.get())) satisfies "up" | "down";
    for await (const { value } of front.subscribe({ after: 0 })) {
      if (value.type === "closed") value.why satisfies "idle" | "error";
    }
  }
  await node.session(door, "back").set("up", { timeout: "1s" }).catch((error) => {
    if (isServiceError(door, error)) error.data.state satisfies "up" | "down";
  });
}

const lamp = z.object({
  state,
  name: z.string(),
  watts: z.int().default(0),
  room: z.string().optional(),
});
const lamps = defineTable("lamp", {
  state: lamp,
  indexes: { byName: { on: ["name"], unique: true } },
});
const switches = defineTable("switch", {
  state: lamp,
  methods: { flip: { input: z.void(), output: state } },
});

/** Tables. */
export async function tables(node: Node): Promise<string | undefined> {
  node.host(lamps);
  node.host(lamps, {}, { authorize: (it) => it.method !== "update" || it.input.state === "up" });
  node.host(lamps, { migrate: () => ({ state: "up", name: "" }) });
  node.host(switches, { flip: (_, { exists }) => exists ? "up" : "down" });
  const table = node.table(lamps);
  await table.put("a", { state: "up", name: "desk" });
  await table.update("a", (it) => ({ state: "down", watts: it.watts + 1 }));
  await table.update("a", { room: null });
  const [first] = await table.getMany(new Set(["a"]));
  await node.transaction((tx) => tx.table(lamps).update("a", { watts: first?.watts }));
  await sessions<typeof lamps>("")("a").update({ state: "up" });
  try {
    await table.insert("b", { state: "up", name: "desk" });
  } catch (error) {
    if (isUniqueViolation(error)) return error.details.index;
  }
  return (await table.index("byName", { name: "desk" }).first())?.state.state;
}
