// Real answers of the admin API, against the schemas in /openapi.json.
import { Ajv2020 } from "ajv/dist/2020.js";
import assert from "node:assert/strict";
import { z } from "zod";
import { createNode, defineQueue, defineTable, defineWorkflow } from "../../../mod.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { waitFor } from "../../harness/wait.ts";
import { bearer, serveOrders, token } from "./fixture.ts";

const mails = defineQueue("mails", { version: 1, input: z.string(), attempts: 1 });
const ticket = defineWorkflow("ticket", {
  version: 1,
  input: z.string(),
  signals: { answered: z.string() },
});
const notes = defineTable("notes", {
  state: z.object({ owner: z.string() }),
  indexes: { byOwner: { on: ["owner"] } },
});
const names = { id: "b", queue: "mails", workflow: "ticket", type: "notes", name: "orders" };

/** Two nodes with a service, a table, failed jobs and waiting runs. */
async function start() {
  await using stack = new AsyncDisposableStack();
  const cluster = stack.use(
    await TestCluster.create([{ id: "a", type: "sclerotia" }, { id: "b", type: "rhizomorph" }]),
  );
  const admin = { bindAddress: "127.0.0.1:0", token };
  await cluster.declare("a", [], { plugins: { admin, swim: { bindAddress: "127.0.0.1:0" } } });
  await cluster.declare("b", ["a"], { plugins: { swim: { bindAddress: "127.0.0.1:0" } } });
  const a = stack.use(await createNode({ config: cluster.configPath("a"), log() {} }));
  const b = stack.use(await createNode({ config: cluster.configPath("b"), log() {} }));
  serveOrders(b);
  a.host(notes);
  b.work(mails, (text) => Promise.reject(new Error(`no address for ${text}`)));
  a.host(ticket, async (_input, run) => {
    await run.step("open", () => 1);
    await run.receive(["answered"]);
  });
  const patient = { timeout: "2m" };
  await a.table(notes).put("first", { owner: "ada" }, patient);
  for (const id of ["one", "two", "three"]) {
    await a.queue(mails).add(id, { id });
    await a.workflow(ticket, id).start(id);
  }
  const send = (path: string, method = "GET", init: RequestInit = {}) =>
    fetch(a.adminAddress + path, { method, headers: bearer(token), ...init });
  const get = async (path: string) => await (await send(path)).json();
  await waitFor("the failed jobs and waiting runs", async () => {
    const { jobs } = await get("/api/v1/queues/mails/jobs?state=failed");
    const { runs } = await get("/api/v1/workflows/ticket/runs?state=waiting");
    return jobs?.length === 3 && runs?.length === 3;
  });
  return Object.assign(stack.move(), { send, get });
}

/** Returns what checks an answer. It also refuses fields that the schema does not name. */
function checkerOf(document) {
  const closed = JSON.parse(
    JSON.stringify(document),
    (_key, it) =>
      it?.type === "object" && it.properties ? { additionalProperties: false, ...it } : it,
  );
  const ajv = new Ajv2020({ strict: false, validateFormats: false }).addSchema(closed, "api");
  return (method: string, path: string, answer: unknown, type = "application/json") => {
    const pointer = ["paths", path, method, "responses", "2XX", "content", type, "schema"]
      .map((it) => encodeURIComponent(it.replaceAll("/", "~1"))).join("/");
    const validate = ajv.getSchema(`api#/${pointer}`);
    assert.ok(validate, `${method} ${path} has no schema`);
    const problems = () => `${JSON.stringify(validate.errors)} in ${JSON.stringify(answer)}`;
    assert.ok(validate(answer), `${method} ${path}: ${problems()}`);
  };
}

const fill = (path: string) => path.replace(/\{(\w+)\}/g, (_, name) => names[name]);

Deno.test("the admin API of a node with work", async (t) => {
  await using it = await start();
  const document = await it.get("/openapi.json");
  const check = checkerOf(document);

  await t.step("answers as its schemas say, without a query", async () => {
    const checked: string[] = [];
    for (const [path, { get }] of Object.entries(document.paths)) {
      if (get?.responses["2XX"]?.content?.["application/json"] === undefined) continue;
      const response = await it.send(fill(path));
      const answer = await response.json();
      if (!response.ok) continue;
      check("get", path, answer);
      checked.push(path.replace("/api/v1/", ""));
    }
    const wanted = [
      "network/health",
      "network/node/{id}/health",
      "network/members",
      "network/topology",
      "cluster",
      "cluster/application",
      "services",
      "queues",
      "queues/{queue}",
      "workflows",
      "backup/restore",
    ];
    assert.deepEqual(wanted.filter((path) => !checked.includes(path)), []);
  });

  await t.step("pages by next, and refuses a malformed cursor", async () => {
    const listings = [
      ["/api/v1/queues/mails/jobs?state=failed&limit=2", "jobs"],
      ["/api/v1/workflows/ticket/runs?state=waiting&limit=2", "runs"],
    ];
    for (const [path, items] of listings) {
      const { next } = await it.get(path);
      assert.equal((await it.get(`${path}&after=${encodeURIComponent(next)}`))[items].length, 1);
    }
    const malformed = [
      ...listings.map(([path]) => `${path}&after=zzz`),
      "/api/v1/queues/mails/count?state=failed&after=zzz",
      "/api/v1/workflows/ticket/count?state=waiting&after=zzz",
      "/api/v1/cluster/events?after=zzz",
      "/api/v1/cluster/nodes?after=/api/v1/cluster/nodes",
      "/api/v1/sessions/notes/indexes/byOwner/check?after=zzz",
    ];
    for (const path of malformed) {
      const { status, detail } = await it.get(path);
      assert.equal(status, 400, path);
      assert.match(detail, /after/, path);
    }
  });

  await t.step("does not report an operation as done for a cursor beyond its shards", async () => {
    const requests = [
      ["POST", "undo?id=x&after=x/9999/0"],
      ["POST", "delete-many?id=x&prefix=&eraseHistory=true&after=9999/"],
    ];
    const statuses: number[] = [];
    for (const [method, route] of requests) {
      const response = await it.send(`/api/v1/sessions/notes/${route}`, method);
      await response.body?.cancel();
      statuses.push(response.status);
    }
    assert.deepEqual(statuses, [400, 400]);
  });

  await t.step("answers as its schemas say about jobs and runs", async () => {
    const requests = [
      ["get", "queues/{queue}/jobs", "state=failed"],
      ["get", "queues/{queue}/job", "id=one"],
      ["get", "queues/{queue}/count", "state=failed"],
      ["post", "queues/{queue}/retry", "id=one"],
      ["post", "queues/{queue}/delete", "id=two"],
      ["post", "queues/{queue}/bulk", "action=delete&state=failed"],
      ["get", "workflows/{workflow}/runs", "state=waiting"],
      ["get", "workflows/{workflow}/run", "id=one"],
      ["get", "workflows/{workflow}/count", "state=waiting"],
      ["post", "workflows/{workflow}/cancel", "id=one"],
    ];
    for (const [method, route, query] of requests) {
      const path = `/api/v1/${route}`;
      check(method, path, await (await it.send(`${fill(path)}?${query}`, method)).json());
    }
  });

  await t.step("reports a restore as its schema says", async () => {
    const body = await (await it.send("/api/v1/backup")).bytes();
    const path = "/api/v1/backup/restore";
    const events = await (await it.send(`${path}?overwrite=true&dryRun=true`, "POST", { body }))
      .text();
    const items = Array.from(
      events.matchAll(/^event: item\ndata: (.+)/gm),
      ([, data]) => JSON.parse(data),
    );
    assert.ok(items.at(-1)?.restored, events);
    for (const item of items) check("post", path, item, "text/event-stream");
  });
});
