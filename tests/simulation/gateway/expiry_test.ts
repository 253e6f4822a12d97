// Transfers and streams whose credentials expire while they are open.
import assert from "node:assert/strict";
import { z } from "zod";
import { client } from "../../../client/mod.ts";
import { defineService, MycnetError } from "../../../mod.ts";
import { publicGateway } from "../../../plugin.ts";
import { simulatedNode } from "../../../simulation.ts";
import { scenario } from "../harness.ts";
import { once, sleep } from "../workflows/fixture.ts";
import { base, PageNetwork } from "./page_network.ts";

const bytes = z.instanceof(Uint8Array);
const videos = defineService("videos", {
  version: 1,
  methods: {
    store: { input: z.void(), upload: bytes, output: z.int() },
    read: { input: z.void(), stream: bytes },
    camera: { input: z.void(), stream: bytes, endless: true },
    views: { input: z.void(), stream: z.int() },
  },
});

/** Ten bytes in ten seconds. */
async function* slowFile() {
  for (let sent = 0; sent < 10; sent++) {
    yield new Uint8Array(1);
    await sleep(1000);
  }
}

/** `login.at` is the authenticator, by the seconds since the latest request began. */
async function start(sim) {
  const gateway = { listen: false, basePath: "/", services: ["videos"], recheckInterval: "1s" };
  const { value: node } = await sim.node(
    "a",
    simulatedNode({ plugins: { "public-gateway": gateway } }),
  );
  const login = { beganAt: 0, at: undefined, isAllowed: () => true };
  const seconds = () => (Date.now() - login.beganAt) / 1000;
  const until = (second) => ({ name: "ada", expiresAt: login.beganAt + 1000 * second });
  node.get(publicGateway).use(() => login.at(seconds(), until));
  await node.serve(videos, {
    store: async (_, { upload }) => (await Array.fromAsync(upload)).length,
    read: slowFile,
    camera: slowFile,
    async *views() {
      for await (const { length } of slowFile()) yield length;
    },
  }, { authorize: () => login.isAllowed(seconds()) }).whenReady();
  const { fetch } = new PageNetwork(() => node);
  const page = client<typeof videos>(`${base}/videos`, { fetch, attempts: 1 });
  const requests = {
    store: () => page.store(undefined, slowFile()),
    read: async () => (await page.read(undefined, { as: "blob" })).size,
    camera: async () => (await Array.fromAsync(page.camera())).length,
    views: async () => (await Array.fromAsync(page.views())).length,
  };
  const outcomeOf = (method) => {
    login.beganAt = Date.now();
    return requests[method]().then((count) => count === 10 && "complete", () => "ended");
  };
  return { login, outcomeOf };
}

function fail(error: Error): never {
  throw error;
}

scenario("a transfer outlives its credentials, and another stream does not", once, async (sim) => {
  const { login, outcomeOf } = await start(sim);
  const authenticators = [
    (_, until) => until(3),
    (second, until) => second < 3 ? until(3) : undefined,
    (second, until) => second < 3 ? until(3) : fail(new Error("the token has expired")),
  ];
  for (login.at of authenticators) {
    for (const method of ["store", "read"]) assert.equal(await outcomeOf(method), "complete");
    for (const method of ["camera", "views"]) assert.equal(await outcomeOf(method), "ended");
  }
});

scenario("a sign-out or a refusal ends a transfer", once, async (sim) => {
  const { login, outcomeOf } = await start(sim);
  const banned = new MycnetError("permission_denied", "banned");
  const authenticators = {
    "expired at the start": (_, until) => until(0),
    "signed out before the expiry": (second, until) => second < 3 ? until(6) : undefined,
    "signed out after it": (second, until) => second < 6 ? until(3) : undefined,
    "signed out after a renewal": (second, until) => second < 6 ? until(second + 3) : undefined,
    "banned": (second, until) => second < 3 ? until(3) : fail(banned),
  };
  for (const method of ["store", "read"]) {
    login.isAllowed = () => true;
    for (const [name, authenticate] of Object.entries(authenticators)) {
      login.at = authenticate;
      assert.equal(await outcomeOf(method), "ended", `${method}: ${name}`);
    }
    login.at = (second, until) => second < 3 ? until(3) : undefined;
    login.isAllowed = (second) => second < 6;
    assert.equal(await outcomeOf(method), "ended", `${method}: refused by authorize`);
  }
});
