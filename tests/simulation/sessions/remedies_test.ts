/** An error keeps its remedy on its way through nested calls. */
import assert from "node:assert/strict";
import { z } from "zod";
import { CallError, defineService, defineSession } from "../../../mod.ts";
import { Bank, once } from "../backups/fixture.ts";
import { scenario } from "../harness.ts";

const methods = { go: { input: z.array(z.string()), output: z.void() } };
const relay = defineSession("relay", { version: 1, shards: 1, state: z.object({}), methods });
const front = defineService("front", { version: 1, methods });

scenario(
  "a remedy passes through sessions, services, requests and transfers",
  once,
  async (sim) => {
    const { node } = await Bank.start(sim, "a");
    const busy = { code: "overloaded", remedy: "Come back tomorrow." } as const;
    const go = ([next, ...rest]: string[]) => {
      if (next === undefined) throw new CallError(busy.code, "busy", busy);
      return node.session(relay, next).go(rest);
    };
    node.host(relay, { create: () => ({}), go });
    node.serve(front, { go });
    node.handle("custom.go", () => go(["x"]));
    await assert.rejects(go(["x", "y", "x"]), { code: "too_deep", remedy: /detached/ });
    await assert.rejects(node.client(front).go(["x", "y"]), busy);
    for (const idempotencyKey of [undefined, "key"]) {
      const request = node.request("a", "custom.go", new Uint8Array(), { idempotencyKey });
      await assert.rejects(request, busy);
    }
    node.bulk.handle("file", () => go(["x"]));
    await assert.rejects(node.bulk.send("a", "file", () => ReadableStream.from([])), busy);
  },
);
