import assert from "node:assert/strict";
import { ask, post } from "../../../operations/admin/fakes.ts";
import { MycnetError } from "../../../../core/kernel/errors.ts";
import { GatewayFixture, refused } from "../../../../tests/doubles/http_gateway.ts";

Deno.test("a service that nobody serves is given a moment to return, of the call's own time", async () => {
  await using fixture = new GatewayFixture();
  const app = await fixture.open();
  const { list } = fixture.node.services;
  const servers = list!();
  fixture.answers.hello = () => "Hello";
  const call = (headers: Record<string, string> = {}) => {
    fixture.node.services.list = () => [];
    return ask(app, "/services/greeter/hello", { method: "POST", headers });
  };
  await refused(await call(), 404, "not_found");
  assert.deepEqual(fixture.waits.at(-1), { service: "greeter", timeoutMs: 1000 });
  fixture.arrival = () => {
    fixture.node.services.list = () => servers;
    return Promise.resolve(true);
  };
  assert.equal(await (await call({ "mycnet-timeout": "300" })).json(), "Hello");
  assert.equal(fixture.waits.at(-1)!.timeoutMs, 300);
  const { timeout } = fixture.calls.at(-1)!.options;
  assert.ok(Number(timeout) >= 1 && Number(timeout) <= 300, `${timeout} ms are left`);
  // What is only described is not waited for.
  fixture.node.services.list = () => [];
  await refused(await ask(app, "/services/greeter"), 503, "unavailable");
  assert.equal(fixture.waits.length, 2);
  assert.equal(await (await call()).json(), "Hello");
  assert.equal(fixture.calls.at(-1)!.options.timeout, undefined);
});

Deno.test("waiting for a service takes one of the places for calls, until the client leaves", async () => {
  await using fixture = new GatewayFixture();
  const app = await fixture.open({ maxCalls: 1 });
  const waiting = Promise.withResolvers<void>();
  fixture.arrival = (signal) => {
    waiting.resolve();
    return new Promise((resolve) => signal.addEventListener("abort", () => resolve(false)));
  };
  const client = new AbortController();
  const first = ask(app, "/services/nobody/hello", { ...post({}), signal: client.signal });
  await waiting.promise;
  await refused(await ask(app, "/services/greeter/hello", post({})), 429, "overloaded");
  client.abort();
  await refused(await first, 499, "cancelled");
  fixture.answers.hello = () => "Hello";
  assert.equal((await ask(app, "/services/greeter/hello", post({}))).status, 200);
});

Deno.test("a stream answers when a server has taken it, before its first event; a refusal has its status", async () => {
  await using fixture = new GatewayFixture();
  const app = await fixture.open();
  const news = Promise.withResolvers<string>();
  let taken = true;
  fixture.streams.tail = async function* (_input, options) {
    if (!taken) throw new MycnetError("not_found", "no such feed");
    (options as { accepted(): void }).accepted();
    yield await news.promise;
  };
  const response = await ask(app, "/services/greeter/tail", post({}));
  assert.equal(response.status, 200);
  news.resolve("fire");
  assert.equal(await response.text(), 'event: item\ndata: "fire"\n\nevent: end\ndata: {}\n\n');
  taken = false;
  await refused(await ask(app, "/services/greeter/tail", post({})), 404, "not_found");
});

/** Opens a gateway that has called `hello`, and whose cached lookup of it has expired. */
async function openAfterCall(fixture: GatewayFixture) {
  const app = await fixture.open();
  const current = fixture.node.services.list!();
  const older = current.map((it) => ({ ...it, service: { ...it.service, methods: [] } }));
  fixture.answers.hello = () => "Hello";
  assert.equal((await ask(app, "/services/greeter/hello", post({}))).status, 200);
  const laterMs = fixture.host.now() + 1000;
  fixture.host.now = () => laterMs;
  return { app, current, older };
}

Deno.test("a method that was served a moment ago is waited for longer than a misspelt one", async () => {
  await using fixture = new GatewayFixture();
  const { app, current, older } = await openAfterCall(fixture);

  // The only server of the newer version restarts, and this gateway has not heard of its return.
  fixture.node.services.list = () => older;
  fixture.arrival = () => {
    fixture.node.services.list = () => current;
    return Promise.resolve(true);
  };
  assert.equal(await (await ask(app, "/services/greeter/hello", post({}))).json(), "Hello");
  assert.deepEqual(fixture.waits, [{ service: "greeter", method: "hello", timeoutMs: 5000 }]);

  await refused(await ask(app, "/services/greeter/helo", post({})), 404, "not_found");
  assert.deepEqual(fixture.waits[1], { service: "greeter", method: "helo", timeoutMs: 1000 });
});

Deno.test("a method that a deploy has just added is given a moment to be announced", async () => {
  await using fixture = new GatewayFixture();
  const app = await fixture.open();
  const current = fixture.node.services.list!();
  const older = current.map((it) => ({ ...it, service: { ...it.service, methods: [] } }));
  fixture.answers.hello = () => "Hello";
  fixture.node.services.list = () => older;
  fixture.arrival = () => {
    fixture.node.services.list = () => current;
    return Promise.resolve(true);
  };
  assert.equal(await (await ask(app, "/services/greeter/hello", post({}))).json(), "Hello");
});

Deno.test("a method is expected back even if this gateway has only called others", async () => {
  await using fixture = new GatewayFixture();
  const { app, older } = await openAfterCall(fixture);
  fixture.node.services.list = () => older;
  await refused(await ask(app, "/services/greeter/tail", post({})), 503, "unavailable");
  assert.deepEqual(fixture.waits, [{ service: "greeter", method: "tail", timeoutMs: 5000 }]);
});

Deno.test("a call still waits for its method if a server without it returns first", async () => {
  await using fixture = new GatewayFixture();
  const { app, current, older } = await openAfterCall(fixture);
  fixture.node.services.list = () => [];
  fixture.arrival = () => {
    fixture.node.services.list = () => fixture.waits.at(-1)!.method ? current : older;
    return Promise.resolve(true);
  };
  assert.equal((await ask(app, "/services/greeter/hello", post({}))).status, 200);
});
