// The size of an application changes no behaviour.
import assert from "node:assert/strict";
import { z } from "zod";
import { defineService, defineTable, serviceError } from "../../../mod.ts";
import { simulatedNode } from "../../../simulation.ts";
import { asClient } from "../../../testing.ts";
import { scenario } from "../harness.ts";
import { once } from "../sessions/fixture.ts";

const count = 300;
const fields = Array.from({ length: 10 }, (_, at) => [`field${at}`, z.string().optional()]);
const record = z.object(Object.fromEntries(fields));
const articles = (at: number, version = 1, input = record) =>
  defineService(`articles${at}`, {
    version,
    methods: { read: { input, output: record, timeout: "7s" } },
    errors: { notFound: z.object({}) },
    httpStatuses: { notFound: 404 },
  });

scenario("300 tables and services keep statuses, timeouts and deploy checks", once, async (sim) => {
  const plugins = { static: { seeds: ["a:7000"] }, raft: true };
  const start = async (id: string) => (await sim.node(id, simulatedNode({ plugins }))).value;
  const a = await start("a");
  const b = await start("b");
  for (let at = 0; at < count; at++) {
    a.host(defineTable(`table${at}`, { state: record, shards: 1 }));
    const definition = articles(at);
    const read = (): never => {
      throw serviceError(definition, "notFound", {});
    };
    a.serve(definition, { read }, { authorize: () => true });
  }
  await sim.run(5000);

  const last = count - 1;
  const { services } = b.services().find((it) => it.node === "a")!;
  const methodsOf = (name: string) => services.find((it) => it.name === name)!.methods;
  assert.equal(methodsOf(`articles${last}`)[0].timeoutMs, 7000);
  const put = methodsOf(`table${last}`).find((it) => it.name === "put")!;
  assert.equal(Object.keys(put.input!.properties!).length, fields.length);

  const { read } = asClient(b, { name: "jwt:ada" }).client(articles(last));
  assert.equal(await read({}).catch((it) => it.problem?.status), 404);

  b.serve(articles(last, 2, record.extend({ added: z.string() })), { read: () => ({}) });
  await sim.run(1000);
  assert.match(b.health().reports.services.reason!, /requires the new input field "added"/);
});
