// Own process: it registers a tracer and a context manager.
import assert from "node:assert/strict";
import { AsyncLocalStorage } from "node:async_hooks";
import {
  type Context,
  context,
  type ContextManager,
  createTraceState,
  propagation,
  ProxyTracerProvider,
  ROOT_CONTEXT,
  trace,
} from "@opentelemetry/api";
import { z } from "zod";
import { defineService } from "../../../mod.ts";
import { asClient, createTestCluster } from "../../../testing.ts";

const storage = new AsyncLocalStorage<Context>();
const manager: ContextManager = {
  active: () => storage.getStore() ?? ROOT_CONTEXT,
  with: (inner, work, self, ...args) => storage.run(inner, () => work.apply(self, args)),
  bind: (_, target) => target,
  enable: () => manager,
  disable: () => manager,
};
context.setGlobalContextManager(manager);
// Its spans record nothing, and keep the context of their parent.
trace.setGlobalTracerProvider(new ProxyTracerProvider());

const depot = defineService("depot", {
  version: 1,
  methods: { look: { input: z.boolean(), output: z.unknown() } },
});

function activeHeaders(): { state: string; baggage: unknown } {
  const state = trace.getActiveSpan()?.spanContext().traceState?.serialize() ?? "";
  return { state, baggage: propagation.getActiveBaggage()?.getAllEntries() ?? [] };
}

Deno.test("calls carry tracestate and baggage, but a gateway's carry no baggage", async () => {
  await using cluster = await createTestCluster(2, { node: () => ({ log: () => {} }) });
  const [web, server] = cluster.nodes;
  server.serve(depot, {
    look: (isNested) => isNested ? server.client(depot).look(false) : activeHeaders(),
  }, { authorize: () => true });
  const state = "ot=th:8,vendor=7";
  const tenant = { value: "Müller, Söhne; 100%" };
  const request = propagation.setBaggage(
    trace.setSpanContext(ROOT_CONTEXT, {
      traceId: "1".repeat(32),
      spanId: "2".repeat(16),
      traceFlags: 1,
      traceState: createTraceState(state),
    }),
    propagation.createBaggage({ tenant, tooLong: { value: "x".repeat(5000) } }),
  );

  const seen = await context.with(request, () => web.client(depot).look(true));
  assert.deepEqual(seen, { state, baggage: [["tenant", tenant]] });

  const browser = asClient(web, { name: "jwt:ada" }).client(depot);
  assert.deepEqual(await context.with(request, () => browser.look(true)), { state, baggage: [] });
});
