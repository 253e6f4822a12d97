// What the OpenAPI document says of requests and answers, against what the gateway takes and gives.
import { Validator } from "@seriousme/openapi-schema-validator";
import { Ajv2020 } from "ajv/dist/2020.js";
import assert from "node:assert/strict";
import openapiTS, { astToString } from "openapi-typescript";
import { z } from "zod";
import { publicGateway } from "../../../core/contracts/gateway.ts";
import { defineQueue, defineService, defineTable, defineWorkflow } from "../../../mod.ts";
import { createTestCluster } from "../../../testing.ts";
import { rootPath, startDeno, tempFolder } from "../../harness/processes.ts";
import { patienceMs, waitFor } from "../../harness/wait.ts";

const item = z.object({
  name: z.string(),
  get parts() {
    return z.array(item).optional();
  },
});
const money = z.object({ cents: z.int() }).meta({ id: "Money" });
const notes = defineTable("notes", { shards: 1, state: item });
const firstOrder = defineWorkflow("order", {
  version: 1,
  shards: 1,
  input: z.object({ item, note: z.string() }),
});
const order = defineWorkflow("order", {
  version: 2,
  shards: 1,
  input: z.object({ item, due: z.date().optional() }),
  output: money,
  signals: { pay: money, stop: z.void() },
  replies: { pay: z.boolean() },
  status: z.enum(["open"]),
});
const emails = defineQueue("emails", { version: 1, input: item, output: money });
const filter = z.object({ since: z.date(), tags: z.array(z.string()), ids: z.array(z.int()) });
const reports = defineService("reports", {
  version: 1,
  methods: {
    find: { input: z.boolean(), output: money.optional() },
    read: { input: filter, stream: z.instanceof(Uint8Array), idempotent: true },
  },
});

async function start() {
  const services = ["notes", "order", "emails", "reports"];
  const config = { bindAddress: "127.0.0.1:0", services, anonymous: services, drainTimeout: 1 };
  const cluster = await createTestCluster(2, {
    node: (at) => ({ plugins: { "public-gateway": at === 1 && config } }),
  });
  const [back, front] = cluster.nodes;
  const open = { authorize: () => true };
  const registrations = [
    back.host(notes, {}, open),
    back.host(firstOrder, () => {}, open),
    back.host(order, (_, run) => run.signal("pay"), open),
    back.work(emails, () => ({ cents: 1 }), open),
    back.serve(reports, {
      find: (exists) => exists ? { cents: 1 } : undefined,
      read: (input) => new Blob([JSON.stringify(input)]).stream(),
    }, open),
  ];
  for (const it of registrations) await it.whenReady({ timeout: patienceMs });
  const { address } = front.get(publicGateway);
  const document = await waitFor(
    "all services in the document",
    async () => await (await fetch(`${address}/openapi.json`)).json(),
    ({ paths }) =>
      ["notes/get", "order/reply", "emails/add", "reports/find"]
        .every((it) => `/services/${it}` in paths),
  );
  const ajv = new Ajv2020({ strict: false, validateFormats: false }).addSchema(document, "api");
  const fits = (name: string, value: unknown) =>
    ajv.validate(`api#/components/schemas/${name}`, value);
  return { address, document, fits, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
}

Deno.test("the document fits what tables, workflows and queues take and give", async () => {
  await using it = await start();
  assert.deepEqual(await new Validator().validate(structuredClone(it.document)), { valid: true });
  const desk = { name: "desk", parts: [{ name: "leg" }] };
  const wrong = { name: "desk", parts: [{ name: 1 }] };
  const requests = [
    ["notes.get", undefined, 200],
    ["notes.put", desk, 200],
    ["notes.get", undefined, 200],
    ["reports.find", true, 200],
    ["reports.find", false, 200],
    ["order.start", { input: { item: wrong } }, 400],
    ["order.start", { input: "desk" }, 400],
    ["order.start", {}, 400],
    ["order.start", { input: { item: desk, due: { $date: "2026-01-31T09:30:00Z" } } }, 200],
    ["order.start", { input: { item: desk, note: "a" }, version: 1 }, 200],
    ["order.start", { input: { item: desk }, version: 1 }, 400],
    ["order.signal", { name: "pay", value: { cents: "1" } }, 400],
    ["order.signal", { name: "other" }, 400],
    ["order.signal", { name: "stop" }, 200],
    ["order.getStatus", undefined, 200],
    ["order.signal", { name: "pay", value: { cents: 1 } }, 200],
    ["order.result", undefined, 200],
    ["emails.add", { input: wrong }, 400],
    ["emails.add", { input: desk, id: "a" }, 200],
    ["emails.result", { id: 1 }, 400],
    ["emails.result", { id: "a" }, 200],
  ] as const;
  for (const [name, input, status] of requests) {
    const body = JSON.stringify(input);
    const response = await fetch(`${it.address}/services/${name.replace(".", "/")}?key=k`, {
      method: "POST",
      headers: { "content-type": "application/json" },
      body,
    });
    const answer = await response.json();
    const label = `${name} ${body}: ${JSON.stringify(answer)}`;
    assert.equal(response.status, status, label);
    if (input !== undefined) assert.equal(it.fits(`${name}.input`, input), response.ok, label);
    if (response.ok) assert.ok(it.fits(`${name}.output`, answer), label);
  }
  const answers = [
    ["notes.get.output", null, wrong],
    ["notes.watch.item", null, wrong],
    ["notes.update.output", {}, null],
    ["order.result.output", { state: "running" }, { state: "completed", result: 1 }],
    ["order.reply.output", { state: "replied", value: true }, { state: "replied", value: 1 }],
    ["order.getStatus.output", { status: "open" }, { status: "shut" }],
    ["order.subscribe.item", { sequence: 1, value: { type: "status", status: "open" } }, {
      sequence: 1,
      value: { type: "status", status: "shut" },
    }],
    ["emails.result.output", { state: "pending" }, { state: "completed", result: 1 }],
    ["emails.watch.item", { state: "completed" }, { state: "completed", result: 1 }],
  ] as const;
  for (const [name, possible, impossible] of answers) {
    assert.deepEqual([it.fits(name, possible), it.fits(name, impossible)], [true, false], name);
  }
});

const program = `
import createClient from "openapi-fetch";
import type { paths } from "./paths.ts";

const api = createClient<paths>({ baseUrl: Deno.args[0] });
const params = { query: { key: "k" }, header: { "idempotency-key": crypto.randomUUID() } };
const item = { name: "desk", parts: [{ name: "leg" }] };
const start = () => api.POST("/services/order/start", { params, body: { input: { item } } });
const starts = [(await start()).data?.duplicate, (await start()).data?.duplicate];
// @ts-expect-error: a job's input has a name.
await api.POST("/services/emails/add", { body: { input: { name: 1 } } });
const found = await api.POST("/services/reports/find", { body: true });
const cents: number | undefined = found.data?.cents;
const read = await api.GET("/services/reports/read", {
  params: { query: { since: "2026-01-31T09:30:00+01:00", tags: ["a", "1"], ids: [] } },
  parseAs: "text",
});
console.log(starts.join(), cents, read.data);
`;

Deno.test("a generated client sends keys, dates and lists, and types a job's input", async () => {
  await using it = await start();
  await using folder = await tempFolder();
  await Deno.writeTextFile(`${folder.path}/paths.ts`, astToString(await openapiTS(it.document)));
  await Deno.writeTextFile(`${folder.path}/main.ts`, program);
  const config = `--config=${rootPath}deno.json`;
  const main = `${folder.path}/main.ts`;
  await using child = startDeno(["run", "--check", "--allow-net", config, main, it.address]);
  assert.equal((await child.ended()).code, 0, child.stderr.join("\n"));
  const filter = { since: "2026-01-31T08:30:00.000Z", tags: ["a", "1"], ids: [] };
  assert.equal(child.stdout[0], `false,false 1 ${JSON.stringify(filter)}`);
});
