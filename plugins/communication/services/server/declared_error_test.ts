import assert from "node:assert/strict";
import { z } from "zod";
import {
  type CallError,
  defineService,
  type ErrorSchemas,
  serviceError,
} from "../../../../service.ts";
import { FakeNetwork } from "../../../../tests/doubles/services.ts";

const methods = { take: { input: z.void(), output: z.void() } };
const errors = { soldOut: z.object({ left: z.int() }) };

/** Calls a service with these errors, whose handler lets `soldOut` of another service pass. */
async function callThrough(declared: ErrorSchemas, innerName = "stock") {
  await using network = new FakeNetwork();
  const { layer } = network.add("a");
  const inner = { ...defineService("stock", { version: 1, methods, errors }), name: innerName };
  const outer = defineService("shop", { version: 1, methods, errors: declared });
  layer.serve(inner, { take: () => Promise.reject(serviceError(inner, "soldOut", { left: 2 })) });
  layer.serve(outer, { take: () => layer.client(inner).take() });
  await network.settle();
  const error: CallError = await layer.client(outer).take().catch((it) => it);
  return { error, log: network.clock.lines.map((it) => Object.values(it.fields ?? {})).join() };
}

Deno.test("another service's error is delivered, also through an asynchronous schema", async () => {
  for (const soldOut of [errors.soldOut, errors.soldOut.refine(() => Promise.resolve(true))]) {
    const { error, log } = await callThrough({ soldOut });
    assert.deepEqual([error.service, error.errorName, error.data], ["shop", "soldOut", {
      left: 2,
    }]);
    assert.equal(error.message, "shop/take on a: soldOut");
    assert.doesNotMatch(log, /soldOut/);
  }
});

Deno.test("an undeclared error is internal, and the log says how to declare it", async () => {
  const { error, log } = await callThrough({});
  assert.deepEqual([error.code, error.errorName, error.data], ["internal", undefined, undefined]);
  assert.match(log, /errors: \{ soldOut: stock\.errors\.soldOut \}.* definition of shop/);
});

Deno.test("data that the outer schema refuses is internal, and the log names the field", async () => {
  const { error, log } = await callThrough({ soldOut: z.object({ seat: z.string() }) });
  assert.deepEqual([error.code, error.data], ["internal", undefined]);
  assert.match(log, /seat/);
  assert.match(log, /stock\.errors\.soldOut/);
});

Deno.test("an error of the runtime's own services never passes", async () => {
  assert.equal((await callThrough(errors, "mycnet.stock")).error.code, "internal");
});
