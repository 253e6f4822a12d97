/** Plants marked keys, values and errors through every feature of a node. */
import { once } from "node:events";
import { z } from "zod";
import {
  capability,
  definePlugin,
  sporeRefused,
  sporesCaughtUp,
  views,
} from "../../../core/mod.ts";
import {
  defineMessage,
  defineQueue,
  defineService,
  defineSession,
  defineTable,
  defineTopic,
  defineWorkflow,
  type Node,
} from "../../../mod.ts";

/** Is part of all users' data, and of nothing else. */
export const mark = "xsecretx";
/** The name of the table, the queue, the workflow and all else that routes take as a parameter. */
export const names = ["resets", "rooms", "mails", "orders", "shop"];

const state = z.object({ secret: z.string() });
const text = z.string();
const resets = defineTable("resets", {
  state,
  shards: 1,
  history: "1h",
  indexes: { bySecret: { on: ["secret"] } },
});
const methods = { fail: { input: text, output: z.void() } };
const shop = defineService("shop", { version: 1, methods });
const rooms = defineSession("rooms", {
  version: 1,
  shards: 1,
  state,
  methods: { ...methods, tell: { input: text, output: z.void() } },
});
const mails = defineQueue("mails", { version: 1, input: text, attempts: 1 });
const orders = defineWorkflow("orders", { version: 1, input: text, shards: 1 });
const news = defineTopic("news.{user}", text);
const alarm = defineMessage("custom.alarm", text);

function fail(): never {
  throw new Error(`no account for ${mark}`);
}

const refuseSpore = capability<() => void>("test.refuse_spore");

/** A user's plugin. It also reports what only another node's wrong clock would cause. */
export const tenants = definePlugin({
  name: "tenants",
  summary: "Has its tenants in its configuration.",
  provides: refuseSpore,
  needs: {},
  config: z.record(text, text),
  setup: ({ host }) => () => {
    const key = `store/carts/${mark}`;
    const reason = "it is from the future";
    host.emit(sporeRefused, { key, from: "other", check: "temporal", reason, isFault: false });
    host.emit(sporesCaughtUp, { from: "other", keys: [key] });
  },
});

/** The plugins whose configuration has users' data. */
export const markedPlugins = {
  tenants: { use: tenants, config: { [mark]: mark } },
  delivery: { attempts: 1 },
  services: {
    routes: {
      shop: { rules: [{ name: "vip", match: { input: { user: mark } }, to: [{ version: 1 }] }] },
    },
  },
};

async function plantSessions(node: Node): Promise<void> {
  await node.host(resets).whenReady();
  await node.table(resets).insert(mark, { secret: mark });
  node.follow(resets, "search", fail);
  await node.host(rooms, { create: () => ({ secret: mark }), fail, tell() {} }).whenReady();
  await node.session(rooms, mark).tell(mark);
  await node.session(rooms, mark).fail(mark).catch(() => {});
  await node.transaction((tx) => tx.table(resets).put(`${mark}2`, { secret: mark }), {
    idempotencyKey: mark,
  });
}

async function plantWork(node: Node): Promise<void> {
  node.work(mails, fail);
  await node.queue(mails).add(mark, { id: mark, key: mark });
  await node.host(orders, async (_, run) => {
    await run.step(`charge ${mark}`, fail, { attempts: 1 }).catch(() => {});
    // A step with an undo that times out leaves its run stuck.
    const options = { attempts: 1, timeout: 10, undo() {} };
    await run.step("ship", async ({ signal }) => void await once(signal, "abort"), options);
  }).whenReady();
  await node.workflow(orders, mark).start(mark);
  node.cron("report", "* * * * * *", fail);
}

async function plantMessages(node: Node): Promise<void> {
  node.serve(shop, { fail });
  await node.client(shop).fail(mark, { affinity: mark }).catch(() => {});
  await node.subscribe(news, { user: mark }, fail);
  await node.publish(news, { user: mark }, mark);
  node.handle(alarm, fail);
  await node.send(node.id, alarm, mark, { reliability: "guaranteed" });
}

/** Plants it all. Some failures show only a moment later. */
export async function plant(node: Node): Promise<void> {
  await plantSessions(node);
  await plantWork(node);
  await plantMessages(node);
  await node.store("tokens", text).set(mark, mark);
  await node.store("carts", text, { tier: "latent" }).set(mark, mark);
  await node.lock(`account/${mark}`);
  node.get(refuseSpore)();
  const key = `plugins.tenants.config.${mark}`;
  await node.get(views).act(node.id, { do: "config", key, value: `new ${mark}` }, "admin");
}
