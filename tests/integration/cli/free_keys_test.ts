/** `mycnet free-keys` against real nodes. */
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService } from "../../../mod.ts";
import { engineTest } from "./coordinated.ts";

const methods = { pay: { input: z.void(), output: z.int() } };
const bank = defineService("bank", { version: 1, methods });

engineTest("an operator frees the key of a failed call", async ({ nodes: [node], mycnet }) => {
  let runs = 0;
  await using _serving = node.serve(bank, {
    pay() {
      if (++runs === 1) throw new Error("a bug");
      return runs;
    },
  });
  const pay = () => node.client(bank).pay(undefined, { idempotencyKey: "k", timeout: "1m" });
  await assert.rejects(pay(), { code: "internal" });
  assert.match((await mycnet("free-keys", "bank")).err, /must be <service>\/<method>/);
  assert.match((await mycnet("free-keys", "bank/pay")).out, /Found 1 key .* Add --yes/);
  await assert.rejects(pay(), { code: "answer_gone", remedy: /mycnet free-keys bank\/pay --yes/ });
  assert.match((await mycnet("free-keys", "bank/pay", "--yes")).out, /Freed 1 key/);
  assert.equal(await pay(), 2);
});
