/**
 * Functions of a program may fail with anything, at once or later. Whatever it is, it
 * reaches whoever called, and the node goes on: a rejection that nobody hears would end
 * the process, and ends this test.
 */
import assert from "node:assert/strict";
import { z } from "zod";
import { codeOf, defineMessage, defineService, type Node } from "../../../mod.ts";
import {
  adminRoutes,
  balancer,
  capability,
  definePlugin,
  discovery,
  healthSources,
} from "../../../plugin.ts";
import { linkUp } from "../../../core/contracts/peers.ts";
import { metricsSources } from "../../../core/contracts/telemetry.ts";
import { simulate, simulatedNode } from "../../../simulation.ts";
import { createTestCluster } from "../../../testing.ts";

const throwing = (name: string) =>
  Object.defineProperty(new Error("it"), name, {
    get() {
      throw new Error("no");
    },
  });

/** What handlers fail with. */
const failures: Readonly<Record<string, () => unknown>> = {
  "null": () => null,
  "undefined": () => undefined,
  "a symbol": () => Symbol("it"),
  "an object without a prototype": () => Object.assign(Object.create(null), { status: 400 }),
  "a frozen error": () => Object.freeze(new Error("it")),
  "a code that throws": () => throwing("code"),
  "a message that throws": () => Object.assign(throwing("message"), { code: "not_found" }),
  "a name that throws": () => Object.assign(throwing("name"), { code: "not_found" }),
  "a revoked proxy": () => {
    const { proxy, revoke } = Proxy.revocable({}, {});
    revoke();
    return proxy;
  },
  "a code that is no text": () => ({ code: Symbol("it"), message: 5 }),
};

const shop = defineService("shop", {
  version: 1,
  methods: {
    now: { input: z.void(), output: z.void() },
    later: { input: z.void(), output: z.void() },
    thenable: { input: z.void(), output: z.void() },
    items: { input: z.void(), stream: z.string() },
    iterator: { input: z.void(), stream: z.string() },
    upload: { input: z.void(), upload: z.string(), output: z.void() },
    waits: { input: z.void(), output: z.void() },
    fine: { input: z.void(), output: z.string() },
  },
});
const typed = defineMessage("custom.typed", z.void(), z.void());

for (const [name, make] of Object.entries(failures)) {
  Deno.test(`whatever fails with ${name}, the node goes on and the caller hears of it`, async () => {
    const fail = (): never => {
      throw make();
    };
    const failLater = () => Promise.reject(make());
    /** A promise of somebody else's library that cannot make up its mind. */
    const thenable = {
      then(resolve: (it: undefined) => void, reject: (error: unknown) => void) {
        reject(make());
        resolve(undefined);
        fail();
      },
    } as unknown as Promise<undefined>;
    const nosy = definePlugin({
      name: "failing",
      summary: "Fails wherever it is asked.",
      provides: capability<object>("failing"),
      needs: {},
      config: z.strictObject({}),
      setup({ contribute, host }) {
        contribute(healthSources, fail);
        contribute(metricsSources, { category: "health", read: fail });
        contribute(adminRoutes, { path: "/now", open: true, fetch: fail });
        contribute(adminRoutes, { path: "/later", open: true, fetch: failLater });
        host.on(linkUp, fail);
        host.on(linkUp, failLater);
        host.after(0, fail);
        host.after(0, failLater as () => never);
        return {};
      },
    });
    const chooser = definePlugin({
      name: "chooser",
      summary: "Cannot choose.",
      provides: balancer,
      needs: {},
      config: z.strictObject({}),
      setup: () => ({ id: "chooser", select: fail }),
    });
    const source = definePlugin({
      name: "source",
      summary: "Finds nobody.",
      provides: discovery,
      needs: {},
      config: z.strictObject({}),
      setup: () => ({ id: "source", discover: failLater, watch: fail, register: failLater }),
    });
    await using cluster = await createTestCluster(2, {
      node: () => ({
        log: failLater as () => never,
        plugins: { nosy, chooser, source, admin: { listen: false } },
      }),
    });
    const [server, caller] = cluster.nodes;
    const { promise: started, resolve: start } = Promise.withResolvers<void>();
    const { promise: heard, resolve: hear } = Promise.withResolvers<void>();
    let waiting = 0;
    let aborted = 0;
    /** A handler that answers nobody, and fails when it is told to stop. */
    const waits = (signal: AbortSignal) =>
      new Promise<never>((_, reject) => {
        signal.addEventListener("abort", () => {
          reject(make());
          if (++aborted === 3) hear();
          // A listener that throws this is beyond what the platform can report (Deno 2.9).
          if (name !== "a revoked proxy") fail();
        });
        if (++waiting === 3) start();
      });
    server.handle("custom.waits", (_, { signal }) => waits(signal));
    server.bulk.handle("waits", ({ signal }) => waits(signal));
    serve(server, { fail, failLater, thenable, waits });
    const client = caller.client(shop);
    const bytes = new Uint8Array(1);
    const to = server.id;
    const attempts: Record<string, () => Promise<unknown>> = {
      now: () => client.now(),
      later: () => client.later(),
      thenable: () => client.thenable(),
      items: () => Array.fromAsync(client.items()),
      iterator: () => Array.fromAsync(client.iterator()),
      upload: () => client.upload(undefined, ["one"]),
      "a source of items": () => client.upload(undefined, { [Symbol.asyncIterator]: fail }),
      request: () => caller.request(to, "custom.now", bytes),
      "request, later": () => caller.request(to, "custom.later", bytes),
      "request, thenable": () => caller.request(to, "custom.thenable", bytes),
      "typed request": () => caller.request(to, typed, undefined),
      "bytes, refused": () => caller.bulk.send(to, "now", () => new Blob(["x"]).stream()),
      "bytes, refused later": () => caller.bulk.send(to, "later", () => new Blob(["x"]).stream()),
      "bytes without a source": () => caller.bulk.send(to, "taken", fail),
      "bytes whose source fails": () =>
        caller.bulk.send(to, "taken", () => new ReadableStream({ pull: failLater })),
      "a call whose middleware fails": async () => {
        await using _ = caller.use(fail);
        await client.fine();
      },
      "a served call whose middleware fails": async () => {
        await using _ = server.use(failLater);
        await client.fine();
      },
      "a call that is aborted": () => client.fine(undefined, { signal: AbortSignal.abort(make()) }),
      "a request that is aborted": () =>
        caller.request(to, "custom.now", bytes, { signal: AbortSignal.abort(make()) }),
    };
    // A stream of the platform's that fails with this ends the process by itself (Deno 2.9).
    if (name === "a revoked proxy") delete attempts["bytes whose source fails"];
    for (const [what, attempt] of Object.entries(attempts)) {
      const code = await attempt().then(() => "none", (error) => codeOf(error));
      assert.match(String(code), /^[a-z_]+$/, what);
      assert.notEqual(code, "none", what);
    }
    for (const reliability of ["best-effort", "high", "guaranteed"] as const) {
      await caller.send(to, "custom.now", bytes, { reliability });
      await caller.send(to, "custom.later", bytes, { reliability });
    }
    const leaving = new AbortController();
    const pending = [
      client.waits(undefined, { signal: leaving.signal }),
      caller.request(to, "custom.waits", bytes, { signal: leaving.signal }),
      caller.bulk.send(to, "waits", () => new Blob(["x"]).stream(), { signal: leaving.signal }),
    ];
    await started;
    leaving.abort();
    for (const { status } of await Promise.allSettled(pending)) assert.equal(status, "rejected");
    await heard;
    await caller.bulk.send(to, "taken", () => new Blob(["x"]).stream(), {
      progress: failLater as () => never,
    });
    assert.equal(server.health().status, "unhealthy");
    assert.equal(typeof server.metrics(), "object");
    for (const path of ["/now", "/later"]) {
      const { status } = await server.fetchAdmin(new Request(`http://localhost${path}`));
      assert.ok(status >= 400, `${path}: ${status}`);
    }
    assert.equal(await client.fine(), "still here");
  });
}

Deno.test("handlers of gossip may fail with anything, at once or later", async () => {
  await simulate({ seed: 1 }, async (sim) => {
    const start = simulatedNode({
      plugins: { swim: { encryptKey: new Uint8Array(32).toBase64(), join: ["a:7946"] } },
    });
    const { membership } = (await sim.node("a", start)).value;
    let called = 0;
    for (const make of Object.values(failures)) {
      const now = (): never => {
        called++;
        throw make();
      };
      for (const fail of [now, async () => await now()] as (() => never)[]) {
        membership!.onMember(fail);
        membership!.onMembers(fail);
        membership!.onEvent("it", fail);
      }
    }
    membership!.onQuery("it", () => Promise.reject(null));
    const b = (await sim.node("b", start)).value.membership!;
    await sim.run(5000);
    b.event("it", new Uint8Array(1));
    assert.deepEqual(await Array.fromAsync(b.query("it", new Uint8Array(1))), []);
    await sim.run(5000);
    assert.ok(called >= 6 * Object.keys(failures).length, `${called} were called`);
  });
});

interface Failing {
  readonly fail: () => never;
  readonly failLater: () => Promise<never>;
  readonly thenable: Promise<undefined>;
  readonly waits: (signal: AbortSignal) => Promise<never>;
}

function serve(node: Node, { fail, failLater, thenable, waits }: Failing): void {
  node.serve(shop, {
    now: fail,
    later: failLater,
    thenable: () => thenable,
    async *items() {
      yield "one";
      await failLater();
    },
    iterator: () => ({ [Symbol.asyncIterator]: () => ({ next: fail, return: fail }) }),
    upload: fail,
    waits: (_, { signal }) => waits(signal),
    fine: () => "still here",
  });
  node.handle("custom.now", fail);
  node.handle("custom.later", failLater);
  node.handle("custom.thenable", () => thenable);
  node.handle(typed, failLater);
  node.bulk.handle("now", fail);
  node.bulk.handle("later", failLater);
  node.bulk.handle("taken", async (transfer) => {
    for await (const _ of transfer.accept());
  });
}
